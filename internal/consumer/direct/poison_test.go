package direct_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// mortal starts a consumer whose changes to the crash log fail while down is set.
func mortal(t *testing.T, b *retryBroker, store *memstore.Store, down *atomic.Bool, handle func(context.Context, string) error) (stop func()) {
	t.Helper()
	return newMortal(t, b, store, down, handle).StartUntil()
}

func newMortal(t *testing.T, b *retryBroker, store *memstore.Store, down *atomic.Bool, handle func(context.Context, string) error) *testrig.Rig {
	t.Helper()
	return testrig.New(t, testrig.Shared{Store: store}, func(cfg *testrig.Config) {
		cfg.Transport = b
		cfg.Storage = faultstore.Wrap(store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if down.Load() && (c.Method == "DeleteEntry" || c.Method == "PutEntry") {
				return testrig.ErrStopping
			}
			return nil
		}})
	}, subscribe.To("t", handle, quick()))
}

func TestADeliveryThatCrashesItsProcessIsParked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, store, crashes := newRetryBroker(), memstore.New(memstore.Config{}), 0
		for _, id := range []string{"slow", "poison", "slower"} {
			b.send("t", id, `"`+id+`"`)
		}
		for range 10 {
			var dead atomic.Bool
			crash := make(chan struct{})
			stop := mortal(t, b, store, &dead, func(ctx context.Context, body string) error {
				if body == "poison" {
					testrig.Pause(time.Second)
					dead.Store(true)
					close(crash)
				}
				testrig.Pause(5 * time.Second)
				return ctx.Err()
			})
			select {
			case <-crash:
				crashes++
			case <-time.After(time.Minute):
			}
			stop()
		}
		acked, parked := b.ended()
		if crashes != 2+5 || len(acked) != 2 || len(parked) != 1 || parked[0].msg.ID != "poison" || !strings.Contains(parked[0].reason, "5 times") {
			t.Errorf("after %d crashes, %v are acknowledged and %v parked", crashes, acked, parked)
		}
	})
}

func TestRolloutsAndOutagesParkNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Bool
		b, store := newRetryBroker(), memstore.New(memstore.Config{})
		b.send("t", "1", `""`)
		endless := func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }
		for range 10 {
			stop := mortal(t, b, store, &down, endless)
			testrig.Elapse(time.Minute)
			stop()
		}
		defer mortal(t, b, store, &down, endless)()
		for i := range 20 {
			testrig.Elapse(time.Minute)
			down.Store(i >= 10)
			b.cut()
			testrig.Elapse(5 * time.Second)
			down.Store(false)
		}
		if _, parked := b.ended(); len(parked) > 0 {
			t.Errorf("parked: %s", parked[0].reason)
		}
	})
}

func TestKillDuringStopParksNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, store := newRetryBroker(), memstore.New(memstore.Config{})
		b.send("t", "1", `""`)
		for range 10 {
			var dead atomic.Bool
			pod := newMortal(t, b, store, &dead, func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() })
			pod.Grace = 20 * time.Second
			stop := pod.StartUntil()
			testrig.Elapse(time.Minute)
			time.AfterFunc(10*time.Second, func() { dead.Store(true) })
			stop()
		}
		if _, parked := b.ended(); len(parked) > 0 {
			t.Errorf("parked: %s", parked[0].reason)
		}
	})
}

func TestACountThatCannotBeDeletedIsNoCrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		b.send("t", "1", `""`)
		testrig.Running(t, func(cfg *testrig.Config) {
			cfg.Transport = b
			cfg.Storage = faultstore.Wrap(cfg.Storage, faultstore.Hooks{DeleteEntry: func(context.Context, string, string) error { return testrig.ErrStopping }})
		}, subscribe.To("t", func(context.Context, string) error { return subscribe.Snooze(time.Second) }, quick()))
		testrig.Elapse(2 * time.Minute)
		if _, parked := b.ended(); len(parked) > 0 {
			t.Errorf("parked: %s", parked[0].reason)
		}
	})
}

func TestHangingSuspectDoesNotStopTheNextOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var starts atomic.Int32
		b, store := newRetryBroker(), memstore.New(memstore.Config{})
		b.send("t", "1", `""`)
		b.send("t", "2", `""`)
		endless := func(ctx context.Context, _ string) error { starts.Add(1); <-ctx.Done(); return ctx.Err() }
		for range 2 {
			var dead atomic.Bool
			stop := mortal(t, b, store, &dead, endless)
			testrig.Elapse(time.Second)
			dead.Store(true)
			stop()
		}
		starts.Store(0)
		defer mortal(t, b, store, new(atomic.Bool), endless)()
		for want := int32(1); want <= 2; want++ {
			if testrig.Elapse(100 * time.Second); starts.Load() != want {
				t.Fatalf("%d suspects have started, want %d", starts.Load(), want)
			}
		}
	})
}
