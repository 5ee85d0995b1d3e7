package engine

import (
	"time"

	"github.com/capbus/gocap/storage"
)

// A row that holds its key passes through the executor like any other permanent failure. Only
// what is stored differs; see storage.HoldFor.

// maxWait bounds the wait for a retry or after a snooze. A much longer one would read as a hold.
const maxWait = 20 * 365 * 24 * time.Hour

// stored returns the outcome as the storage gets it.
func (x completion) stored() storage.Outcome {
	o := x.outcome
	switch {
	case x.row.deletesGivenID(o):
		o.After = givenIDRetention
	case !x.row.holds:
	case o.Kind == storage.Fail:
		o.Kind = storage.Retry
		o.After = storage.HoldFor(o.Callback)
		o.Callback = false
	case o.Kind == storage.CallbackDone:
		o.Kind = storage.Postpone
		o.After = storage.HoldFor(false)
	}
	return o
}

// failed reports whether at most the failure callback is left to do for the row.
func (r *Row) failed() bool { return r.Final || r.holds }

// needsCallback reports whether the callback is to be called for a failed row.
func (e *Executor) needsCallback(r *Row) bool {
	held, pending := storage.HeldAt(r.Position.DueAt)
	return e.cfg.Callback != nil && !r.Withdrawn() && (!held || pending)
}
