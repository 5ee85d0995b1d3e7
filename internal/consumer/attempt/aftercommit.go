package attempt

import (
	"context"

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/storage"
)

// AfterCommit implements handlercall.Attempt. A batch handler has no scope, and works for all its messages.
func (a *attempt) AfterCommit(ctx context.Context) *handlercall.AfterCommit {
	if s, ok := handlercall.From(ctx).(*scope); ok {
		return &s.message.afterCommit
	}
	return &a.batch.afterCommit
}

// OnEnd implements handlercall.Attempt.
func (a *attempt) OnEnd(f func()) { context.AfterFunc(a.ctx, f) }

// BegunTx returns the inbox transaction, or nil if it has not begun. Package cap calls it.
func (a *attempt) BegunTx() storage.Tx {
	a.inbox.mu.Lock()
	defer a.inbox.mu.Unlock()
	return a.inbox.tx
}

// runAfterCommit calls the functions of cap.AfterCommit for tasks, once the transaction has ended. They may need
// a connection, so the transaction's slot is freed first.
func (a *attempt) runAfterCommit(tasks ...*task) {
	a.inbox.releaseSlot()
	for _, t := range tasks {
		t.afterBatch.Run()
		t.message.afterCommit.Run()
	}
}

// runAfterUnknownCommit calls the functions of cap.AfterCommit for the messages that have succeeded, after a commit that may
// have taken effect despite its error.
func (a *attempt) runAfterUnknownCommit() {
	for i := range a.messages[:a.started.Load()] {
		if m := &a.messages[i]; m.succeeded() {
			a.runAfterCommit(m.task)
		}
	}
}
