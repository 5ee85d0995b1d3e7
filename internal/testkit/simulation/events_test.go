package simulation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// event is a fault, a deployment or an operator's action. Events can overlap.
type event struct {
	at   time.Duration
	text string
	run  action
}

type action func(ctx context.Context, w *world)

// eventDraw returns the description and the action of an event.
type eventDraw func(d dice, sc *scenario) (string, action)

func (sc *scenario) drawEvents(d dice) {
	draws := []eventDraw{ // A repeated entry is drawn more often.
		drawKill, drawKill, drawCrashLoop,
		drawDatabaseOutage, drawDatabaseOutage, drawFailingCalls, drawFailingCalls, drawFailingCalls,
		drawBrokerOutage, drawLostConfirmations,
		drawRollout, drawRollback, drawMove,
		drawWithdrawal, drawWithdrawal, drawRequeue, drawPause, drawCancellation, drawGroupReplay,
	}
	if d.percent(12) {
		sc.drawAddition(d)
		// The other instances keep running, because a subscription that none has gets no rows.
		draws = []eventDraw{drawFailingCalls, drawBrokerOutage, drawLostConfirmations, drawWithdrawal, drawRequeue, drawPause}
	} else if own := newDice(^sc.seed); own.percent(10) {
		sc.drawChange(own)
		draws = []eventDraw{drawKill, drawDatabaseOutage, drawFailingCalls, drawBrokerOutage, drawWithdrawal, drawPause} // no other rollout
	}
	for range oneOf(d, 0, 1, 1, 2, 3, 5) {
		// Most events come shortly after a burst, while its messages are in flight.
		at := oneOf(d, sc.bursts...).at + d.upTo(oneOf(d, 0, 30*time.Millisecond, time.Second, time.Second, 15*time.Second))
		text, run := oneOf(d, draws...)(d, sc)
		sc.events = append(sc.events, event{at, text, run})
	}
	for _, s := range sc.subscriptions {
		if s.rateInterval > 5*time.Second && d.percent(25) && sc.canRemove(s) {
			text, run := drawAbsence(d, s)
			sc.events = append(sc.events, event{d.upTo(10 * time.Second), text, run})
		}
	}
	slices.SortStableFunc(sc.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
}

// drawInstances returns one instance or all.
func drawInstances(d dice, sc *scenario) (instances []int) {
	if d.percent(50) {
		return []int{d.IntN(sc.instances)}
	}
	for i := range sc.instances {
		instances = append(instances, i)
	}
	return instances
}

func drawKill(d dice, sc *scenario) (string, action) {
	instances, downtime := drawInstances(d, sc), d.upTo(10*time.Second)
	return fmt.Sprintf("kill instances %v for %v", instances, downtime), func(ctx context.Context, w *world) {
		if killed := w.kill(instances, downtime); len(instances) == 1 && len(killed) == 1 {
			w.checkTakeover(ctx, killed[0])
		}
	}
}

// drawCrashLoop lets each process live long enough to take up rows that have seen several crashes.
func drawCrashLoop(d dice, sc *scenario) (string, action) {
	instances, times, uptime := drawInstances(d, sc), oneOf(d, 2, 6), sc.lease+2*time.Second+d.upTo(2*time.Second)
	brokerDown := d.percent(25)
	text := fmt.Sprintf("kill instances %v %d times, every %v; broker down: %t", instances, times, uptime, brokerDown)
	return text, func(_ context.Context, w *world) {
		if brokerDown {
			defer w.disconnectBroker()()
		}
		for range times {
			w.kill(instances, 0)
			time.Sleep(uptime)
		}
	}
}

func drawDatabaseOutage(d dice, sc *scenario) (string, action) {
	instances, length, silent, times := drawInstances(d, sc), d.upTo(2*sc.lease), d.percent(40), oneOf(d, 1, 1, 1, 1, 1, 6)
	text := fmt.Sprintf("cut instances %v off the database for %v, %d times; calls hang: %t", instances, length, times, silent)
	return text, func(_ context.Context, w *world) {
		for range times {
			w.breakDatabase(&databaseFault{instances: instances, silent: silent}, length)
			time.Sleep(4 * time.Second)
		}
	}
}

func drawFailingCalls(d dice, sc *scenario) (string, action) {
	instances, calls := drawInstances(d, sc), oneOf(d, 1, 2, 5)
	method := oneOf(d, "Begin", "Begin", "Begin", "Commit", commitReply, "SettleTx", "SettleBatch", "Settle", settleReply,
		"Accept", acceptReply, "Claim", "Share", "TakeOver", "Due", "Heads", "KeyHeads", "KeyHeads", "Relabel", "PutEntry", "Entries")
	return fmt.Sprintf("fail %s on instances %v, up to %d times", method, instances, calls), func(_ context.Context, w *world) {
		w.breakDatabase(&databaseFault{instances: instances, method: method, calls: calls}, 3*time.Second)
	}
}

func drawBrokerOutage(d dice, _ *scenario) (string, action) {
	length := d.upTo(20 * time.Second)
	return fmt.Sprint("disconnect the broker for ", length), func(ctx context.Context, w *world) {
		defer w.disconnectBroker()()
		if time.Sleep(length); length > w.lease {
			w.checkOutageIsReported(ctx)
		}
	}
}

func drawLostConfirmations(d dice, _ *scenario) (string, action) {
	length := d.upTo(3 * time.Second)
	return fmt.Sprint("lose the broker's confirmations for ", length), func(_ context.Context, w *world) {
		defer w.disturb(brokerOutage)()
		w.broker.losingConfirmations.Add(1)
		defer w.broker.losingConfirmations.Add(-1)
		time.Sleep(length)
	}
}

func drawRollout(d dice, _ *scenario) (string, action) {
	downtime := d.upTo(3 * time.Second)
	return fmt.Sprintf("restart each instance in turn, for %v", downtime), func(_ context.Context, w *world) {
		w.deploy(release{}, downtime)
	}
}

// canRemove reports false if another subscription of the group would take the messages of s,
// which s then never gets.
func (sc *scenario) canRemove(s *subscription) bool {
	return sc.audited == nil && !slices.ContainsFunc(sc.subscriptions, func(other *subscription) bool {
		return other != s && other.group == s.group && other.topic == s.topic
	})
}

// drawRollback deploys a release that lacks a subscription, for much less than UnhandledAfter.
func drawRollback(d dice, sc *scenario) (string, action) {
	s, length := oneOf(d, sc.subscriptions...), d.upTo(30*time.Second)
	if !sc.canRemove(s) {
		return drawRollout(d, sc)
	}
	return fmt.Sprintf("deploy a release without %v, and roll it back after %v", s, length), func(_ context.Context, w *world) {
		defer w.disturb(missingSubscription)()
		w.deploy(release{without: s}, 0)
		time.Sleep(length)
		w.deploy(release{}, 0)
	}
}

// drawAbsence briefly leaves a backlog that is older than UnhandledAfter to an instance that lacks
// its subscription.
func drawAbsence(d dice, s *subscription) (string, action) {
	length := d.upTo(30 * time.Second)
	text := fmt.Sprintf("run instance 0 without %v, and after %v stop the others for %v", s, unhandledAfter, length)
	return text, func(_ context.Context, w *world) {
		defer w.disturb(missingSubscription)()
		w.replace(0, release{without: s}, 0)
		time.Sleep(unhandledAfter)
		var others sync.WaitGroup
		for i := 1; i < w.instances; i++ {
			others.Go(func() { w.replace(i, release{}, length) })
		}
		others.Wait()
		w.replace(0, release{}, 0)
	}
}
