package attempt

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A subscription that shares transactions without having asked for it does so speculatively. Its
// messages get one attempt together, in which no failure of the transaction counts. Those that are
// left go back to the queue, from where any worker runs them alone.

const (
	// speculativeStarts is how long after the first message others still start. Slow ones finish
	// sooner on several workers.
	speculativeStarts = 250 * time.Millisecond
	// speculativeTimeout keeps a message that waits for a lock or a key from holding up the others.
	speculativeTimeout = 2 * time.Second
)

var errSharedTooLong = errors.New("the shared transaction took too long, so its messages run one at a time")

func (a *attempt) speculative() bool { return a.rt.Speculative && len(a.members) > 1 }

// callSpeculatively calls the members in turn, each with a timeout of its own.
func (a *attempt) callSpeculatively(ctx context.Context) {
	defer time.AfterFunc(speculativeTimeout, func() { a.inbox.cancel(errSharedTooLong) }).Stop()
	a.callMember(ctx, a.nextMember())
	for begun := time.Now(); time.Since(begun) < speculativeStarts; {
		m := a.nextMember()
		if m == nil {
			return
		}
		a.inbox.clock.restart(a.rt.Timeout)
		a.callMember(ctx, m)
	}
}

// endSpeculation makes the open tasks run alone. Those with a key stay in the job, which keeps their order.
func (j *job) endSpeculation() {
	for i, t := range slices.Backward(j.tasks) {
		t.maxBatch = 1
		if !t.done && t.Key == "" {
			j.tasks = slices.Delete(j.tasks, i, i+1)
			j.rt.cfg.Executor.RequeueAlone(t.Row)
		}
	}
}
