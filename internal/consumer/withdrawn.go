package consumer

import (
	"context"
	"errors"
	"time"

	"github.com/capbus/gocap/internal/backoff"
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
		for !a.withdrawn(ctx) {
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

func (a *attempt) withdrawn(ctx context.Context) bool {
	running := a.tasks[:max(1, a.started.Load())]
	if !a.rt.Joins {
		running = running[len(running)-1:]
	}
	return a.rt.group.c.executor.AllWithdrawn(ctx, rowsOf(running)...)
}
