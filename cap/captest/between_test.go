package captest_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// racingStore returns a storage that lists an empty outbox and then an empty inbox. It waits
// until the outbox is sent. Before it lists the inbox, it lets a handler run, which publishes.
func racingStore(run chan<- struct{}) storage.Storage {
	s := memstore.New(memstore.Config{})
	unfinished := func(box storage.Box) bool {
		return slices.ContainsFunc(s.Records(box), func(r *storage.Record) bool { return !r.Final })
	}
	return faultstore.Wrap(s, faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
		if len(f.States) == 4 { // that of Drain; the audit of the clock lists rows too
			if f.Box == storage.Inbox && unfinished(f.Box) {
				run <- struct{}{}
			}
			for unfinished(f.Box) {
				time.Sleep(time.Millisecond)
			}
		}
		return s.List(ctx, f, p)
	}})
}

// Two scans that find nothing due may both have missed a message that moved between the tables.
func TestDrainWaitsForMessagesBetweenTables(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // a late scan would wait forever
		const links = 6
		run := make(chan struct{})
		store := racingStore(run)
		queue := memqueue.New(memqueue.Config{})
		queue.SetFaults(memqueue.Faults{SendDelay: 100 * time.Millisecond}) // meanwhile it is in the outbox alone
		var handled atomic.Int32
		bus := captest.NewWith(t, func(o *cap.Options) { o.Storage, o.Transport = store, queue },
			subscribe.To("link", func(ctx context.Context, n int) error {
				<-run
				handled.Add(1)
				if n == links {
					return nil
				}
				return cap.Publish(ctx, nil, "link", n+1)
			}))
		publish(t, bus, "link", 1)
		captest.Drain(t, bus)
		if n := handled.Load(); n != links {
			t.Errorf("Drain returned after %d of %d links", n, links)
		}
	})
}
