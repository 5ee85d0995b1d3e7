package cap_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/subscribe"
)

func TestStopAfterWritesWithUnknownResultsFreesUnusedPermits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var done tally
		var lost atomic.Bool
		sub := subscribe.To("t", done.slowly, subscribe.RateLimit(5, time.Hour))
		r := newRig(t, cap.Options{})
		store := faultstore.Wrap(r.store, faultstore.Hooks{After: func(_ context.Context, c faultstore.Call, err error) error {
			if lost.Load() && c.Method == "PutEntry" {
				return errors.New("the reply was lost")
			}
			return err
		}})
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
