package enginetest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

func TestStopAfterWritesWithUnknownResultsFreesUnusedPermits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var done tally
		var lost atomic.Bool
		sub := subscribe.To("t", done.slowly, subscribe.RateLimit(5, time.Hour))
		r := testrig.New(t, cap.Options{})
		store := lostMetadataReplies{r.Store, &lost}
		first := r.Again(t, cap.Options{Storage: store}, sub).Started(t)
		publishAs(t, first, "order", 2)
		testrig.Elapse(time.Second)
		lost.Store(true)
		testrig.Elapse(12 * time.Second)
		lost.Store(false)
		testrig.MustDo(t, first.Stop(t.Context()))
		publishAs(t, r.Again(t, cap.Options{}, sub).Started(t), "order", 10)
		testrig.Elapse(time.Minute)
		done.want(t, "order", 5, 5)
	})
}

// lostMetadataReplies stores entries, but reports an error while lost is set.
type lostMetadataReplies struct {
	*memstore.Store

	lost *atomic.Bool
}

func (s lostMetadataReplies) PutEntry(ctx context.Context, e storage.Entry, ttl time.Duration) error {
	if err := s.Store.PutEntry(ctx, e, ttl); err != nil || !s.lost.Load() {
		return err
	}
	return errors.New("the reply was lost")
}
