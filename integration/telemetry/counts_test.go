package telemetry

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capotel"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// largeHistory is a store whose succeeded rows are too many to count.
type largeHistory struct{ *memstore.Store }

func (s largeHistory) Count(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	if !q.SkipSucceeded {
		return storage.Counts{}, errors.New("the count reads succeeded rows")
	}
	return s.Store.Count(ctx, q)
}

func TestGaugesAndStatsReadNoSucceededRow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := options()
		opts.Storage = largeHistory{memstore.New(memstore.Config{})}
		s := start(t, opts, capotel.Config{})
		must(t, s.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithDelay(time.Hour)))
		s.wantMetrics(t, map[string]float64{`gocap_messages "published" "delayed"`: 1})
		op, err := s.Operator()
		must(t, err)
		if stats, err := op.Stats(t.Context()); err != nil || stats.Outbox.Delayed.Count != 1 {
			t.Errorf("Stats: %+v, %v; want one delayed message", stats.Outbox, err)
		}
	})
}
