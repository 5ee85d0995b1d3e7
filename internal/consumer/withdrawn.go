package consumer

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// operatorCheck is the interval at which a running attempt checks whether its messages are still wanted.
const operatorCheck = 2 * time.Second

var errWithdrawn = errors.New("an operator has given up or erased the message")

// watchOperator cancels the attempt once an operator has withdrawn every message that its handler is
// working on. A batch continues for the other messages, whose effects would otherwise be repeated.
func (a *attempt) watchOperator() (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(a.ctx))
	done := make(chan struct{})
	timer := time.AfterFunc(operatorCheck, func() {
		defer close(done)
		defer context.AfterFunc(a.ctx, cancel)() // only now, so that a short attempt does not pay for it
		for !a.rt.group.c.executor.AllWithdrawn(ctx, a.runningRows()...) {
			if !backoff.Sleep(ctx, operatorCheck) {
				return
			}
		}
		a.inbox.cancel(errWithdrawn)
	})
	return func() {
		if cancel(); !timer.Stop() {
			<-done
		}
	}
}

// recheck cancels the attempt if an operator has withdrawn one of its messages during a long wait in
// middleware or for the transaction.
func (a *attempt) recheck() error {
	const long = storage.RequeueMargin / 2
	if time.Since(a.running.Since) < long {
		return nil
	}
	defer a.inbox.clock.pause()()
	ctx, cancel := context.WithTimeout(a.ctx, long) // the pool may have no other connection
	defer cancel()
	if !slices.ContainsFunc(a.runningRows(), func(r *engine.Row) bool { return a.rt.group.c.executor.AllWithdrawn(ctx, r) }) {
		return nil
	}
	a.inbox.cancel(errWithdrawn)
	return errWithdrawn
}

func (a *attempt) runningRows() []*engine.Row {
	running := a.tasks[:max(1, a.started.Load())]
	if !a.rt.Joins {
		running = running[len(running)-1:]
	}
	return rowsOf(running)
}
