package broker

import "github.com/capbus/gocap/transport"

// Wait reports one wait to Source.Waiting. Its zero value has not begun.
type Wait struct{ done func() }

// Begin reports the wait, unless it has begun already.
func (w *Wait) Begin(src transport.Source, reason string) {
	if w.done == nil && src.Waiting != nil {
		w.done = src.Waiting(reason)
	}
}

// End ends the wait, if it has begun.
func (w *Wait) End() {
	if w.done != nil {
		w.done()
	}
}
