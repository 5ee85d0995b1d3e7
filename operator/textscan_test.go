package operator_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// slowScans reads one row of content a second, and ignores the hints that would skip rows.
type slowScans struct{ *memstore.Store }

func (s slowScans) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if p.Content {
		time.Sleep(time.Second)
		p = storage.Page{After: p.After, Limit: 1, Content: true}
	}
	return s.Store.List(ctx, f, p)
}

func TestScansAdvanceTogetherWithinATimeRange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, start := newFixture(t), time.Now()
		for range 30 {
			d.publish(t, 1, "t", 0)
			time.Sleep(time.Minute)
		}
		op, err := operator.New(slowScans{d.store}, operator.Config{})
		must(t, err)
		q := operator.Search{Text: "big", Duration: 10 * time.Second}
		found, err := operator.Services{op}.Search(t.Context(), q)
		must(t, err)
		if back := found.SearchedBackTo.Sub(start).Round(time.Second); len(found.Messages) != 5 || back != 24*time.Minute {
			t.Errorf("%d bodies match, back to minute %s; want 5 and 24", len(found.Messages), back)
		}
		q.AddedFrom, q.AddedBefore = start.Add(30*time.Second), start.Add(150*time.Second)
		found, err = operator.Services{op}.Search(t.Context(), q)
		if err != nil || len(found.Messages) != 2 || found.Next != "" {
			t.Errorf("within two minutes: %+v, %v", found, err)
		}
		q.AddedBefore = start
		if _, err := (operator.Services{op}).Search(t.Context(), q); !errors.Is(err, operator.ErrInvalid) {
			t.Errorf("an empty range: %v", err)
		}
	})
}
