package attempt

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// operatorCheck is the interval at which a running attempt checks whether its messages are still wanted.
const operatorCheck = 2 * time.Second

var errWithdrawn = errors.New("an operator has given up or erased the message")

// operatorWatch runs attempt.watchOperator once an attempt has lasted for operatorCheck. A shorter
// attempt pays only for the timer.
type operatorWatch struct {
	timer   *time.Timer
	running sync.WaitGroup

	mu      sync.Mutex
	stopped bool
	cancel  context.CancelFunc
}

func (w *operatorWatch) start(a *attempt) {
	w.running.Add(1)
	w.timer = time.AfterFunc(operatorCheck, func() {
		defer w.running.Done()
		ctx, cancel := context.WithCancel(a.ctx)
		defer cancel()
		w.mu.Lock()
		w.cancel = cancel
		stopped := w.stopped
		w.mu.Unlock()
		if !stopped {
			a.watchOperator(ctx)
		}
	})
}

// stop returns once the watch can no longer cancel the attempt.
func (w *operatorWatch) stop() {
	if w.timer.Stop() {
		return
	}
	w.mu.Lock()
	w.stopped = true
	if w.cancel != nil {
		w.cancel()
	}
	w.mu.Unlock()
	w.running.Wait()
}

// watchOperator cancels the attempt once an operator has withdrawn every message that its handler is
// working on. A batch continues for the other messages, whose effects would otherwise be repeated.
func (a *attempt) watchOperator(ctx context.Context) {
	for !a.rt.cfg.Executor.AllWithdrawn(ctx, a.runningRows()...) {
		if !backoff.Sleep(ctx, operatorCheck) {
			return
		}
	}
	a.inbox.cancel(errWithdrawn)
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
	if !slices.ContainsFunc(a.runningRows(), func(r *engine.Row) bool { return a.rt.cfg.Executor.AllWithdrawn(ctx, r) }) {
		return nil
	}
	a.inbox.cancel(errWithdrawn)
	return errWithdrawn
}

func (a *attempt) runningRows() []*engine.Row {
	running := a.tasks[:max(1, a.started.Load())]
	if !a.rt.TakesBatch {
		running = running[len(running)-1:]
	}
	return rowsOf(running)
}
