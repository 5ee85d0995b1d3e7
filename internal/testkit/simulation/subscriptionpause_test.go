package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

// pauseSync is the interval at which instances read the pauses.
const pauseSync = 5 * time.Second

// drawSubscriptionPause sometimes pauses one subscription around a burst.
func (sc *scenario) drawSubscriptionPause(d dice) {
	if !d.percent(20) {
		return
	}
	s := oneOf(d, sc.subscriptions...)
	length := 2*pauseSync + d.upTo(30*time.Second)
	at := max(0, oneOf(d, sc.bursts...).at-d.upTo(2*pauseSync))
	sc.events = append(sc.events, event{at, fmt.Sprintf("pause %v for %v", s, length), func(ctx context.Context, w *world) { w.pauseSubscription(ctx, s, length) }})
}

func (w *world) pauseSubscription(ctx context.Context, s *subscription, length time.Duration) {
	id := operator.SubscriptionID{Group: s.group, Subscriber: s.name}
	_, err := w.operator.PauseSubscription(ctx, id, operator.PauseOptions{})
	isDown := errors.Is(err, operator.ErrUnknownSubscription) // An instance may have failed to report.
	if isDown || (s.brokerRetry || s.kind == sagaCoordinator) && errors.Is(err, operator.ErrNotPausable) {
		return
	}
	defer w.disturb(pause)()
	w.expectNoError("pause a subscription", err)
	begun := w.now()
	time.Sleep(length)
	w.locked(func() { w.checkNothingStarts(s, period{begun, w.now()}) })
	_, err = w.operator.ResumeSubscription(ctx, id)
	w.expectNoError("resume a subscription", err)
	time.Sleep(pauseSync)
}

// checkNothingStarts verifies a pause from the time by which every instance must have read it.
func (w *world) checkNothingStarts(s *subscription, paused period) {
	hidesPause := func(d *disturbance) bool {
		return (d.kind == databaseOutage || d.kind == failingCalls) && d.overlaps(paused)
	}
	if slices.ContainsFunc(w.disturbances, hidesPause) {
		return
	}
	for _, v := range w.visits[s] {
		if v.start > paused.start+pauseSync+slack {
			w.violate(ranInPause, "%v starts at %v, but is paused since %v", s, v.start, paused.start)
		}
	}
}
