package bustest

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/subscribe"
)

func snoozeForASecond(context.Context, string) error { return subscribe.Snooze(time.Second) }

func TestKeysThatWaitForAFormerSequenceCostNoStatementsOfTheirOwn(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		const keys = 200
		var j journal
		byKey := subscribe.OrderedWith("products")
		s.storeOnly(nil, subscribe.Sequential("products"), updates(0, 30)...)
		receiver := s.start(nil, subscribe.To("created", snoozeForASecond, byKey), subscribe.To("deleted", snoozeForASecond, byKey))
		for n := range keys {
			s.deliver(fmt.Sprint("key ", n), fmt.Sprint("deleted ", n))
		}
		pass(time.Second)
		s.must(receiver.Stop(s.Context()))

		var statements atomic.Int64
		count := faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
			statements.Add(1)
			return nil
		}}
		s.start(func(o *cap.Options) { o.Storage = faultstore.Wrap(s.store, count) }, j.products(byKey)...)
		pass(20 * time.Second)
		if n := statements.Load(); n > 5*keys {
			s.Errorf("the instance has made %d statements in 20 s, while %d keys waited", n, keys)
		}
		pass(time.Minute)
		if calls := j.take(); len(calls) != 30+keys || calls[29] != "created 29" {
			s.Errorf("got the calls %q, want the sequence and then all keys", calls)
		}
	})
}

// The rows of the joining handler get the key of the sequence, and lie between those of the other handler.
func TestAlternatingKindsOfKeysDoNotWaitAtEachChange(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var ready atomic.Bool
		handle := func(ctx context.Context, text string) error {
			if !ready.Load() {
				return snoozeForASecond(ctx, text)
			}
			return j.handle(ctx, text)
		}
		old := s.start(nil, subscribe.To("created", handle, subscribe.OrderedWith("products")), subscribe.To("deleted", handle, subscribe.Ordered()))
		for n := range 100 {
			s.deliver(fmt.Sprint("key ", n%10), lifecycles(n, n+1)...)
		}
		sequential := subscribe.Sequential("products")
		s.start(nil, subscribe.To("created", handle, sequential), subscribe.To("deleted", handle, sequential))
		s.must(old.Stop(s.Context()))
		pass(time.Minute)
		ready.Store(true)
		pass(10 * time.Second)
		s.wantCalls(&j, lifecycles(0, 100)...)
	})
}
