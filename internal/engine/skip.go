package engine

import (
	"time"

	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/storage"
)

// Skip ends a row without an attempt and without an alert. The row is stored as succeeded, stays
// for the given time, and has the reason as its error text. Only a failure stores such a text, so
// this takes two writes. After a crash between them, the row is due again.
func (e *Executor) Skip(r *Row, why lasterror.Kind, keep time.Duration) {
	note := why.Encode("")
	r.skipped = true
	e.gate.unclaim(r)
	noted := storage.Outcome{ID: r.ID, Kind: storage.Retry, Error: note}
	e.recorder.add(completion{row: r, outcome: noted, done: func(r *Row, _ storage.Outcome, stored bool) {
		if !stored {
			e.leave(r)
			return
		}
		o := r.Success(keep)
		if o.Compact {
			o.Error = note
		}
		e.Record(r, o)
	}})
}
