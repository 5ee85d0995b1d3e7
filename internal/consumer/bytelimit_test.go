package consumer_test

import (
	"bytes"
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// TestBytesInFlightAreBounded: large messages wait at the broker, or in the table,
// not in memory; all are handled in the end.
func TestBytesInFlightAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := testenv.Sized(40, 30) // of 4 MiB each
		release := make(chan struct{})
		var handled atomic.Int64
		// There is a worker for each message, so only their size limits them.
		r := testrig.Running(t, func(c *testrig.Config) { c.BatchSize, c.Concurrency = 4, n }, subscribe.To("t", func(context.Context, *transport.Message) error {
			<-release
			handled.Add(1)
			return nil
		}))
		body := string(bytes.Repeat([]byte("x"), 4<<20))
		for i := range n {
			r.Inject("t", strconv.Itoa(i), body)
		}
		testrig.Elapse(10 * time.Second)
		if got := r.Consumer.InFlight().Len(); got < 8 || got > 24 {
			t.Errorf("%d messages of 4 MiB in flight, want from 32 MiB to 64 MiB and a delivery or two", got)
		}
		close(release)
		testrig.Elapse(10 * time.Minute)
		if handled.Load() != int64(n) {
			t.Errorf("%d of %d messages handled", handled.Load(), n)
		}
	})
}

// TestAWindowOfLargeMessagesIsStored though it takes the database longer than one
// insert may: it goes in parts, in the order in which it came.
func TestAWindowOfLargeMessagesIsStored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const n = 30 // of a MiB each, which take a second each
		var handled atomic.Int64
		r := testrig.Running(t, func(c *testrig.Config) {
			c.Storage = faultstore.Wrap(c.Storage, faultstore.Hooks{Accept: throttledAccept})
		}, subscribe.To("t", func(context.Context, *transport.Message) error {
			handled.Add(1)
			return nil
		}))
		body := string(bytes.Repeat([]byte("x"), 1<<20))
		for i := range n {
			r.Inject("t", strconv.Itoa(i), body)
		}
		testrig.Elapse(2 * time.Minute)
		if handled.Load() != n {
			t.Errorf("%d of %d messages handled", handled.Load(), n)
		}
	})
}

// TestOneMessageOfManySubscriptionsIsStored though it takes the database longer
// than one insert may: large ones, or many at once.
func TestOneMessageOfManySubscriptionsIsStored(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ subs, messages, bytes int }{
		"large":          {30, 2, 1 << 20},
		"many":           {3000, 1, 1},
		"a window of it": {100, 100, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var handled atomic.Int64
				var subs []subscribe.Subscription
				for i := range c.subs {
					subs = append(subs, subscribe.To("t", func(context.Context, *transport.Message) error {
						handled.Add(1)
						return nil
					}, subscribe.Name(strconv.Itoa(i))))
				}
				r := testrig.Running(t, func(cfg *testrig.Config) {
					cfg.Storage = faultstore.Wrap(cfg.Storage, faultstore.Hooks{Accept: throttledAccept})
				}, subs...)
				body := string(bytes.Repeat([]byte("x"), c.bytes))
				for i := range c.messages {
					r.Inject("t", strconv.Itoa(i), body)
				}
				for begun := time.Now(); handled.Load() < int64(c.subs*c.messages) && time.Since(begun) < 5*time.Minute; {
					testrig.Elapse(time.Second)
				}
				if got := handled.Load(); got != int64(c.subs*c.messages) {
					t.Errorf("%d of %d runs", got, c.subs*c.messages)
				}
			})
		})
	}
}
