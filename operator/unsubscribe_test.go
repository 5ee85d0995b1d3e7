package operator_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// rowCounter counts the rows that are listed.
type rowCounter struct {
	*memstore.Store

	rows int
}

func (s *rowCounter) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	l, err := s.Store.List(ctx, f, p)
	s.rows += len(l.Rows)
	return l, err
}

func TestDryRunOfARemovalStopsCounting(t *testing.T) {
	t.Parallel()
	const waiting = operator.MostCounted + 2*storage.MaxPage
	id := operator.SubscriptionID{Group: "billing", Subscriber: "mail"}
	store := &rowCounter{Store: memstore.New(memstore.Config{})}
	_, err := groupdef.Update(t.Context(), store, "v1", id.Group, func(g *groupdef.Group) error {
		g.Add(groupdef.Subscription{Name: id.Subscriber, Handlers: []groupdef.Handler{{Name: id.Subscriber, Topic: "placed"}}})
		return nil
	})
	must(t, err)
	member, err := store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
	must(t, err)
	recs := make([]*storage.Record, waiting)
	for i := range recs {
		recs[i] = &storage.Record{ID: ids.New(), Version: "v1", Group: id.Group, Subscriber: id.Subscriber, Topic: "placed", MessageID: strconv.Itoa(i), Shared: true}
	}
	_, err = member.Accept(t.Context(), recs...)
	must(t, err)
	op, err := operator.New(store, operator.Config{})
	must(t, err)

	counted, err := op.RemoveSubscription(t.Context(), id, operator.RemoveOptions{DryRun: true})
	must(t, err)
	if counted.Done != operator.MostCounted || !counted.More {
		t.Errorf("the dry run has counted %d messages, and More is %t", counted.Done, counted.More)
	}
	if most := operator.MostCounted + storage.MaxPage; store.rows > most {
		t.Errorf("the dry run has read %d rows, want at most %d", store.rows, most)
	}
	removed, err := op.RemoveSubscription(t.Context(), id, operator.RemoveOptions{})
	must(t, err)
	if removed.Done != waiting || removed.More {
		t.Errorf("the removal has given up %d of %d messages, and More is %t", removed.Done, waiting, removed.More)
	}
}
