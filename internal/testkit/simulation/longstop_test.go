package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	day = 24 * time.Hour
	// failureRetention is the FailedMessageExpiredAfter of a release with expiresFailures.
	failureRetention = 15 * day
	// cleaningInterval is short, because idle virtual time costs real time.
	cleaningInterval = 20 * time.Second
)

// longStop ends a run: all instances are killed, and stay off for longer than the inbox keeps its ids.
type longStop struct {
	length     time.Duration // 0 if the scenario has none
	brokerDown time.Duration // after the restart
	paused     *subscription // Its group is paused for that time instead. It may be nil.
}

// drawLongStop also lets some instances run a release whose failed messages expire.
func (sc *scenario) drawLongStop(d dice) {
	if !d.percent(15) {
		return
	}
	sc.longStop = longStop{length: oneOf(d, 25*time.Hour, 25*time.Hour, 8*day, 16*day), brokerDown: oneOf(d, 0, 2*time.Minute)}
	if d.percent(40) {
		sc.longStop.paused = oneOf(d, sc.subscriptions...)
	}
	if length := d.upTo(20 * time.Second); d.percent(50) && sc.audited == nil {
		text := fmt.Sprint("deploy a release with FailedMessageExpiredAfter, and roll it back after ", length)
		sc.events = append(sc.events, event{d.upTo(oneOf(d, sc.bursts...).at), text, func(_ context.Context, w *world) {
			w.deploy(release{expiresFailures: true}, 0)
			time.Sleep(length)
			w.deploy(release{}, 0)
		}})
	}
}

// runLongStop verifies that the duplicates which wait in the broker are dropped, that failed messages stay, and
// that the succeeded ones are deleted in the end.
func (w *world) runLongStop(ctx context.Context) {
	kept := w.keptFailures(ctx)
	if s := w.longStop.paused; s != nil {
		_, err := w.operator.Pause(ctx, s.group, operator.PauseOptions{Force: true})
		w.expectNoError("pause", err)
	}
	var instances []int
	for i := range w.instances {
		instances = append(instances, i)
	}
	w.kill(instances, w.longStop.length)
	time.Sleep(time.Minute) // for the broker to notice
	calls := w.redeliver()
	time.Sleep(w.longStop.length - 2*time.Minute)
	end := func() {
		_, err := w.operator.Resume(ctx, w.longStop.paused.group)
		w.expectNoError("resume", err)
	}
	if w.longStop.paused == nil {
		end = w.disconnectBroker()
	}
	time.Sleep(time.Minute + w.longStop.brokerDown)
	end()
	time.Sleep(4*w.lease + 4*cleaningInterval)

	w.mu.Lock()
	defer w.mu.Unlock()
	for d, before := range calls {
		if len(d.visits) > before {
			w.violateFor(d, repeatedEffect, "it runs again after a stop of %v", w.longStop.length)
		}
	}
	for _, d := range kept {
		if w.rowOf(ctx, d) == nil {
			w.violateFor(d, lostMessage, "its failed row is deleted after a stop of %v", w.longStop.length)
		}
	}
	for _, row := range w.list(ctx, storage.Filter{Box: storage.Inbox}) {
		if d := w.deliveryOfRow(row.Record); d != nil && row.Final && w.timeOf(row.ExpiresAt) < w.longStop.length {
			w.violateFor(d, stuck, "its row has expired at %v, and is not deleted", w.timeOf(row.ExpiresAt))
		}
	}
}

// keptFailures returns the messages that have failed in a release without FailedMessageExpiredAfter.
func (w *world) keptFailures(ctx context.Context) []*delivery {
	w.mu.Lock()
	defer w.mu.Unlock()
	return filter(w.deliveries, func(d *delivery) bool {
		row := w.rowOf(ctx, d)
		expires := func(o outcome) bool { return o.ID == row.ID && o.process.release.expiresFailures }
		return row != nil && row.Status == storage.Failed && len(d.withdrawals) == 0 && d.reruns == 0 && !slices.ContainsFunc(w.outcomes[d.sub], expires)
	})
}

// redeliver queues the sent messages again, as if no acknowledgement had reached the broker. It returns how often each has run.
func (w *world) redeliver() map[*delivery]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	calls := map[*delivery]int{}
	if w.longStop.length >= 15*day { // docs/guarantees.md gives that limit
		return calls
	}
	for _, d := range w.deliveries {
		if sent := w.publications[d.msg.number].firstSent; sent != nil && d.hasOwnRow() {
			calls[d] = len(d.visits)
			w.expectNoError("redeliver", w.broker.queue.InjectTo(d.sub.group+".v1", sent))
		}
	}
	return calls
}

// recordFirstSend keeps a message for redeliver.
func (pub *publication) recordFirstSend(m *transport.Message) {
	if pub.firstSent == nil {
		pub.firstSent = m.Clone()
	}
}
