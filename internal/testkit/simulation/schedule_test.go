package simulation

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/transport"
)

const (
	tickTopic    = "tick"
	timerTopic   = "timer"
	tickInterval = 2 * time.Second
	// everyTick is a CatchUp that covers any downtime before the schedule is paused.
	everyTick = 10_000
)

// drawCatchUp also lets some instances run a release without CatchUp.
func (sc *scenario) drawCatchUp(d dice) {
	if !sc.schedules {
		return
	}
	sc.catchUp = oneOf(d, 0, 3, everyTick, everyTick)
	if length := d.upTo(20 * time.Second); sc.catchUp > 0 && d.percent(25) && sc.audited == nil {
		text := fmt.Sprint("deploy a release without CatchUp, and roll it back after ", length)
		sc.events = append(sc.events, event{d.upTo(oneOf(d, sc.bursts...).at), text, func(_ context.Context, w *world) {
			w.deploy(release{skipsTicks: true}, 0)
			time.Sleep(length)
			w.deploy(release{}, 0)
		}})
	}
}

func (p *process) tickSchedule() cap.Schedule {
	s := cap.Schedule{Name: tickTopic, Every: tickInterval, Topic: tickTopic}
	if !p.release.skipsTicks {
		s.CatchUp = p.catchUp
	}
	return s
}

// timerUpdate is a transaction that has set or cancelled a timer.
type timerUpdate struct {
	period // of the call

	name      string
	body      string
	delay     time.Duration // 0 for a cancellation
	cancelled bool          // the result of CancelTimer
	committed bool
}

// runTimers lets two users move and cancel the same two timers, until stop is called.
func (w *world) runTimers(ctx context.Context) (stop func()) {
	if !w.schedules {
		return func() {}
	}
	running, cancel := context.WithCancel(ctx)
	var users sync.WaitGroup
	for user := range uint64(2) {
		users.Go(func() {
			for d := newDice(w.seed<<1 | user); sleep(running, oneOf(d, 0, time.Second, d.upTo(3*time.Second))) == nil; {
				var p *process
				w.locked(func() { p = w.current[d.IntN(w.instances)] })
				p.updateTimer(ctx, &timerUpdate{name: oneOf(d, "a", "b"), delay: oneOf(d, 0, time.Second, 3*time.Second)}, d.percent(15))
			}
		})
	}
	return func() { cancel(); users.Wait() }
}

func (p *process) updateTimer(ctx context.Context, u *timerUpdate, rollsBack bool) {
	id := cap.NewID()
	_ = p.bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) (err error) {
		// The error of a commit does not tell whether it has taken effect.
		tx.(*memstore.Tx).OnEnd(func(committed bool) { p.locked(func() { u.committed = committed }) })
		if u.start = p.now(); u.delay == 0 {
			u.cancelled, err = p.bus.CancelTimer(ctx, tx, u.name)
		} else {
			err = p.bus.Publish(ctx, tx, timerTopic, id, cap.WithTimer(u.name), cap.WithKey(u.name), cap.WithDelay(u.delay))
		}
		u.end, u.body = p.now(), strconv.Quote(id)
		p.locked(func() { p.timerUpdates = append(p.timerUpdates, u) })
		if err == nil && rollsBack {
			return errRollBack
		}
		return err
	})
}

// checkTimers verifies that a message is gone if its name was set again before it was due, and only then.
func (w *world) checkTimers(ctx context.Context) {
	stored := map[string]bool{}
	for _, r := range w.store.Records(storage.Outbox) {
		stored[w.plaintext(ctx, r.ID.String(), r.Body)] = true
	}
	for _, m := range w.firedTimers {
		stored[w.plaintext(ctx, m.ID, m.Body)] = true
	}
	for i, u := range w.timerUpdates {
		if !u.committed && stored[u.body] {
			w.violate(phantom, "timer %+v was rolled back, and has fired", u)
		}
		if !u.committed || u.delay == 0 {
			continue
		}
		next := &timerUpdate{period: period{never, never}}
		if later := filter(w.timerUpdates[i+1:], func(v *timerUpdate) bool { return v.committed && v.name == u.name }); len(later) > 0 {
			next = later[0]
		}
		switch fired := stored[u.body]; {
		case fired && (next.cancelled || next.end < u.start+u.delay):
			w.violate(phantom, "timer %+v has fired after %+v", u, next)
		case !fired && (next.start >= u.end+u.delay || next.delay == 0 && !next.cancelled):
			w.violate(lostMessage, "timer %+v has not fired before %+v", u, next)
		}
	}
}

// pauseTicks lets the schedule catch up, and then pauses it so that the run can end.
func (w *world) pauseTicks(ctx context.Context) {
	if !w.schedules {
		return
	}
	w.locked(func() { w.ticksPaused = w.now() })
	time.Sleep(2 * w.lease)
	_, err := w.operator.PauseSchedule(ctx, operator.ScheduleID{Name: tickTopic}, "")
	w.expectNoError("pause the schedule", err)
}

// checkTicks verifies that each occurrence is published once if a process ran from before it until
// the end. It must also be if one ran for a while around it, without database faults, and
// with a CatchUp of everyTick, if an earlier occurrence was published.
func (w *world) checkTicks() {
	published := map[time.Duration]int{}
	for _, r := range w.store.Records(storage.Outbox) {
		if r.Topic == tickTopic {
			headers, _ := wire.DecodeHeaders(r.Headers)
			at, err := time.Parse(time.RFC3339Nano, headers[transport.HeaderScheduledTime])
			w.expectNoError("read the scheduled time", err)
			if published[w.now()-time.Since(at)]++; r.Age > time.Since(at) {
				w.violate(sentEarly, "the occurrence of %v was published %v early", at, r.Age-time.Since(at))
			}
		}
	}
	for _, header := range w.sentTicks {
		scheduled, err := time.Parse(time.RFC3339Nano, header)
		w.expectNoError("read the scheduled time", err)
		at := w.now() - time.Since(scheduled)
		published[at] = max(published[at], 1)
	}
	for at, n := range published {
		if n > 1 || (at+startTime)%tickInterval != 0 {
			w.violate(phantom, "the occurrence at %v was published %d times", at, n)
		}
	}
	catchesUp := w.catchUp == everyTick && !slices.ContainsFunc(w.lives, func(p *process) bool { return p.release.skipsTicks })
	for at := tickInterval - startTime; at < w.ticksPaused; at += tickInterval {
		if catchesUp && published[at] == 0 && published[at-tickInterval] > 0 {
			w.violate(lostMessage, "the occurrence at %v was skipped despite CatchUp", at)
		}
		if published[at] == 0 && slices.ContainsFunc(w.lives, func(p *process) bool {
			return p.startedAt < at && (p.stoppedAt == never || len(w.databaseFaults) == 0 && p.stoppedAt > at+2*pollInterval)
		}) {
			w.violate(lostMessage, "the occurrence at %v was skipped", at)
		}
	}
}
