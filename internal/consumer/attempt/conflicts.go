package attempt

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// conflictsBeforeTurns is how many conflicts a message has had before its attempts take turns.
	conflictsBeforeTurns = 2
	// maxTurn is how long an attempt keeps the others from their turns. Its handler may hang, or may
	// wait for one of their messages.
	maxTurn = 10 * time.Second
)

// Conflicts is what conflicts have cost a subscription since it was created.
type Conflicts struct {
	Count int64
	// Lost is the duration of the attempts that have ended in a conflict, and of the waits for a turn.
	Lost time.Duration
}

// contention keeps the messages of a subscription from aborting each other for ever, as they would if
// each repeat ran beside all others. It is safe for concurrent use.
type contention struct {
	turn  chan struct{} // full while an attempt has its turn
	count atomic.Int64
	lost  atomic.Int64 // a time.Duration
}

func newContention() *contention { return &contention{turn: make(chan struct{}, 1)} }

// awaitTurn returns when no other attempt has a turn, or when ctx has ended. The caller must call end.
func (c *contention) awaitTurn(ctx context.Context) (end func()) {
	begun := time.Now()
	defer func() { c.lost.Add(int64(time.Since(begun))) }()
	select {
	case c.turn <- struct{}{}:
	case <-ctx.Done():
		return func() {}
	}
	release := sync.OnceFunc(func() { <-c.turn })
	expiry := time.AfterFunc(maxTurn, release)
	return func() {
		expiry.Stop()
		release()
	}
}

// Conflicts returns the subscription's totals.
func (rt *Runner) Conflicts() Conflicts {
	return Conflicts{Count: rt.contention.count.Load(), Lost: time.Duration(rt.contention.lost.Load())}
}

// attemptInTurn makes an attempt, in a turn if any task needs one. It reports a conflict if mayRepeat allows that.
func (j *job) attemptInTurn(next, work context.Context, tasks []*task, mayRepeat func() bool) (conflict bool) {
	contention := j.rt.contention
	if slices.ContainsFunc(tasks, (*task).needsTurn) {
		endTurn := contention.awaitTurn(next)
		defer endTurn()
	}
	a := j.start(next, work, tasks)
	begun := time.Now()
	if a == nil || !a.run(mayRepeat()) { //nolint:contextcheck // the attempt has the contexts
		return false
	}
	contention.count.Add(1)
	contention.lost.Add(int64(time.Since(begun)))
	for _, t := range tasks {
		t.conflicts++
	}
	return true
}

func (t *task) needsTurn() bool { return t.conflicts >= conflictsBeforeTurns }
