package simulation

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/capbus/gocap/saga"
)

const (
	sagaName     = "order"
	reserveTopic = "reserve"
	releaseTopic = "release"
	chargeTopic  = "charge"
)

// drawSaga adds a saga of two steps. After a timeout, the first is compensated and the second
// is cancelled.
func (sc *scenario) drawSaga(d dice) {
	sc.sagaTimeout = oneOf(d, 5*time.Second, 20*time.Second, 5*time.Minute)
	s := sc.drawSubscription(d, sagaCoordinator, "saga."+sagaName+".v1")
	if d.percent(40) { // Few draws lack all the options that keep a coordinator from sharing transactions by default.
		*s = subscription{kind: s.kind, topic: s.topic, group: defaultGroup, name: s.topic, size: 1, attempts: defaultAttempts, usesTx: true}
	}
	sc.drawSubscription(d, sagaCompensation, releaseTopic)
	sc.drawSubscription(d, sagaAction, chargeTopic)
	sc.drawMessages(d, sc.drawSubscription(d, sagaAction, reserveTopic))
}

func (sc *scenario) sagaDefinition() saga.Definition[body] {
	same := func(b body) body { return b }
	return saga.Definition[body]{Name: sagaName, Steps: []saga.Step[body]{
		{Name: "stock", Action: saga.Send(reserveTopic, same), Compensate: saga.Send(releaseTopic, same), Timeout: sc.sagaTimeout},
		{Name: "payment", Action: saga.Send(chargeTopic, same), Timeout: sc.sagaTimeout, PointOfNoReturn: true},
	}}
}

// sagaStatuses yields the status of each saga whose start has committed.
func (w *world) sagaStatuses(ctx context.Context) iter.Seq2[*message, saga.Status] {
	return func(yield func(*message, saga.Status) bool) {
		for _, m := range w.messages {
			if !m.startsSaga() || !w.publications[m.number].committed {
				continue
			}
			s, err := w.operator.Saga(ctx, sagaName, m.id())
			if w.expectNoError("read a saga", err); err == nil && !yield(m, s.Status) {
				return
			}
		}
	}
}

func (w *world) pendingSagas(ctx context.Context) []string {
	for m, status := range w.sagaStatuses(ctx) {
		if status != saga.Completed && status != saga.Compensated {
			return []string{fmt.Sprintf("saga %v, with the status %s", m, status)}
		}
	}
	return nil
}

// checkSagas verifies that each saga is all done or all undone.
func (w *world) checkSagas(ctx context.Context) {
	for m, status := range w.sagaStatuses(ctx) {
		effects := map[string]int{}
		for _, s := range w.subscribersOf(m) {
			effects[s.topic] = len(w.deliveryTo(s, m).commits)
		}
		want := 0
		if status == saga.Completed {
			want = 1
		}
		if effects[reserveTopic]-effects[releaseTopic] != want || effects[chargeTopic] != want {
			w.violate(unbalancedSaga, "saga %v is %s, with the effects %v", m, status, effects)
		}
	}
}
