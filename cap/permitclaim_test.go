package cap_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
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
		r := newRig(t, cap.Options{})
		store := lostMetadataReplies{r.store, &lost}
		first := r.again(t, cap.Options{Storage: store}, sub).start(t)
		first.publishAs(t, "order", 2)
		elapse(time.Second)
		lost.Store(true)
		elapse(12 * time.Second)
		lost.Store(false)
		mustDo(t, first.Stop(t.Context()))
		r.again(t, cap.Options{}, sub).start(t).publishAs(t, "order", 10)
		elapse(time.Minute)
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
