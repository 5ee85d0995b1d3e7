package transporttest

import (
	"time"

	"github.com/capbus/gocap/transport"
)

func backlogCases() []testCase {
	return []testCase{{
		name:  "the backlog is what a group has not received",
		why:   "BacklogCounter: Backlog returns about how many messages wait for the group. It changes nothing.",
		needs: claims(claimsDeclare, claimsBacklog),
		run: func(e *env) {
			e.declare("g", "backlog.a")
			e.wantBacklog("g", "backlog.a", 0)
			res := e.try(e.Context(), e.messages("backlog.a", 3)...)
			e.wantBacklog("g", "backlog.a", 3)
			e.sameBodies(e.start("g", 10, nil, "backlog.a").nextAcked(3), 3)
			e.wantErrors(res, nil, nil, nil)
			e.wantBacklog("g", "backlog.a", 0)
		},
	}, {
		name:  "a group without a receiver has no consumers",
		why:   "ConsumerCounter: Consumers returns 0 for a missing queue, and for one whose receivers have stopped. Otherwise Start refuses new tables.",
		needs: claims(claimsDeclare, claimsConsumers),
		run: func(e *env) {
			e.wantNoConsumers("g")
			e.declare("g", "consumers.a")
			e.wantNoConsumers("g")
			r := e.start("g", 10, nil, "consumers.a")
			res := e.try(e.Context(), e.messages("consumers.a", 1)...)
			e.sameBodies(r.nextAcked(1), 1)
			e.wantErrors(res, nil)
			r.stop()
			e.wantNoConsumers("g")
		},
	}}
}

func claimsConsumers(tr transport.Transport) bool {
	_, ok := transport.As[transport.ConsumerCounter](tr)
	return ok
}

// wantNoConsumers polls, because brokers update their counts with a delay.
func (e *env) wantNoConsumers(group string) {
	e.Helper()
	counter, _ := transport.As[transport.ConsumerCounter](e.tr)
	for deadline := time.Now().Add(e.wait); ; e.pause() {
		got, err := counter.Consumers(e.Context(), transport.Source{Group: e.group(group), Window: 10})
		if got == 0 && err == nil {
			return
		}
		if time.Now().After(deadline) {
			e.Fatalf("the group has %d consumers with error %v; want none", got, err)
		}
	}
}

func claimsBacklog(tr transport.Transport) bool {
	_, ok := transport.As[transport.BacklogCounter](tr)
	return ok
}

// wantBacklog polls, because brokers update their counts with a delay.
func (e *env) wantBacklog(group, topic string, want int) {
	e.Helper()
	src := transport.Source{Group: e.group(group), Topics: []string{topic}, Window: 10}
	for deadline := time.Now().Add(e.wait); ; e.pause() {
		counter, _ := transport.As[transport.BacklogCounter](e.tr)
		got, err := counter.Backlog(e.Context(), src)
		if got == want && err == nil {
			return
		}
		if time.Now().After(deadline) {
			e.Fatalf("the backlog is %d with error %v; want %d", got, err, want)
		}
	}
}
