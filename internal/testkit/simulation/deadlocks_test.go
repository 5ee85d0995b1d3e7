package simulation

import (
	"context"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	counterTopic    = "counters" // also the name of its group
	counterMessages = 60
	counterWork     = 50 * time.Millisecond
	deadlockTimeout = time.Second
)

// drawDeadlocks adds a backlog for handlers that deadlock whenever many of them run at once.
func (sc *scenario) drawDeadlocks(d dice) {
	if !d.percent(8) {
		return
	}
	sc.deadlocks = true
	sc.events = append(sc.events, event{d.upTo(10 * time.Second), "publish messages whose handlers deadlock", func(ctx context.Context, w *world) {
		publisher, err := cap.New(cap.Options{Storage: w.store, Registry: &subscribe.Registry{}})
		w.expectNoError("create a publisher", err)
		for n := range counterMessages {
			w.expectNoError("publish to the counters", publisher.Publish(ctx, cap.NoTx, counterTopic, n))
		}
	}})
}

// counterSubscription has a handler that deadlocks unless each instance runs about one call. As on PostgreSQL,
// the victim keeps its locks until the deadlock is found. Its first failed attempt is its last.
func (p *process) counterSubscription() subscribe.Subscription {
	add := func(ctx context.Context, _ int) error {
		p.locked(func() { p.lockHolders++ })
		defer p.locked(func() { p.lockHolders-- })
		if err := sleep(ctx, counterWork); err != nil {
			return err
		}
		var crowded bool
		p.locked(func() { crowded = p.lockHolders > p.instances })
		if !crowded {
			return nil
		}
		if err := sleep(ctx, deadlockTimeout); err != nil {
			return err
		}
		return storage.ErrConflict
	}
	return subscribe.To(counterTopic, add, subscribe.Group(counterTopic), subscribe.Concurrency(16), subscribe.FailedRetryCount(1))
}

// checkDeadlocks verifies that the backlog has ended, and that no message has failed because of its conflicts.
func (w *world) checkDeadlocks(ctx context.Context) {
	if !w.deadlocks {
		return
	}
	rows := w.list(ctx, storage.Filter{Box: storage.Inbox, Group: counterTopic})
	succeeded := filter(rows, func(r *storage.Row) bool { return r.Status == storage.Succeeded })
	if len(succeeded) != counterMessages {
		w.violate(stuck, "%d of %d messages whose handlers deadlock have succeeded", len(succeeded), counterMessages)
	}
}
