package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	endlessTopic = "endless" // also the name of its group
	killedStops  = 6         // more than the crashes after which a message fails
)

// endlessJob is a job that outlasts several stops. world.mu guards it.
type endlessJob struct {
	runsIn *process // may be nil
	mayEnd bool
}

// drawKilledStops lets a job meet several rollouts whose grace period is shorter than StopTimeout.
func (sc *scenario) drawKilledStops(d dice) {
	if sc.audited != nil || !d.percent(8) { // an added subscription needs running instances
		return
	}
	sc.killedStops = true
	sc.events = append(sc.events, event{d.upTo(10 * time.Second), "kill the instances of a job during Stop", func(ctx context.Context, w *world) {
		publisher, err := cap.New(cap.Options{Storage: w.store, Registry: &subscribe.Registry{}})
		w.expectNoError("create a publisher", err)
		w.expectNoError("publish a job", publisher.Publish(ctx, cap.NoTx, endlessTopic, 0))
		kills := 0
		for deadline := w.now() + 5*time.Minute; kills < killedStops && w.now() < deadline; time.Sleep(time.Second) {
			if w.killDuringStop() {
				kills++
			}
		}
		w.locked(func() { w.endless.mayEnd = true })
		w.checkKilledStops(ctx, kills)
	}})
}

// killDuringStop reports whether it has killed the process of the job.
func (w *world) killDuringStop() (killed bool) {
	var p *process
	w.locked(func() { p = w.endless.runsIn })
	if p == nil || p.dead.Load() {
		return false
	}
	p.requestStop()
	time.Sleep(time.Second)
	w.locked(func() {
		if killed = p.ended == never; killed {
			p.die(0)
		}
	})
	return killed
}

func (p *process) endlessSubscription() subscribe.Subscription {
	return subscribe.To(endlessTopic, func(ctx context.Context, _ int) error {
		p.locked(func() { p.endless.runsIn = p })
		for {
			var mayEnd bool
			p.locked(func() { mayEnd = p.endless.mayEnd })
			if err := sleep(ctx, time.Second); err != nil || mayEnd {
				return err
			}
		}
	}, subscribe.Group(endlessTopic))
}

// checkKilledStops verifies that the job has not failed, unless something else can have counted as its crash.
func (w *world) checkKilledStops(ctx context.Context, kills int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	crashes := filter(w.disturbances, func(d *disturbance) bool { return d.kind == crash })
	if len(crashes) > kills || w.disturbed(period{0, w.now()}, databaseOutage, failingCalls) {
		return
	}
	rows := w.list(ctx, storage.Filter{Box: storage.Inbox, Group: endlessTopic})
	if i := slices.IndexFunc(rows, func(r *storage.Row) bool { return r.Status == storage.Failed }); i >= 0 {
		w.violate(wronglyFailed, "a job has failed after %d kills during Stop: %s", kills, rows[i].LastError)
	}
}
