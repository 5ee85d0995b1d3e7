package saga_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/subscribe"
)

// quotedError is the error of a participant that passes on what another saga has reported.
const quotedError = sagastate.UnusableResult + "in another saga"

// failingWithAQuotedError starts a saga whose compensation of a has failed permanently.
func (w *world) failingWithAQuotedError() saga.State[data] {
	w.Helper()
	w.returns("do-b", 0, saga.Refuse("no"))
	w.returns("undo-a", 0, subscribe.Reject(errors.New(quotedError)))
	w.start("1")
	return w.after(time.Second, saga.NeedsAttention, "do-a")
}

func TestErrorOfAParticipantIsNotTakenForASuccess(t *testing.T) {
	t.Parallel()
	inWorld(t, impatient(undoable("a"), undoable("b")), func(w *world) {
		s := w.failingWithAQuotedError()
		if call := w.call(0); call.HasRun() || !call.Halted || !strings.Contains(s.Problem, quotedError) {
			w.Errorf("the call is %+v, and the problem %q", call, s.Problem)
		}
	})
}

func TestErrorOfAParticipantHidesNoWorkThatWasDoneTwice(t *testing.T) {
	t.Parallel()
	inWorld(t, impatient(undoable("a"), undoable("b")), func(w *world) {
		w.failingWithAQuotedError()
		w.returns("undo-a", 5*time.Minute, nil) // it holds the marker, so the resolution cannot come first
		w.retry()
		w.after(3*time.Minute, saga.NeedsAttention, "do-a")
		w.resolve("a")
		w.after(time.Minute, saga.Compensated, "do-a")
		if s := w.after(2*time.Minute, saga.NeedsAttention, "do-a undo-a"); !strings.Contains(s.Problem, "done twice") {
			w.Errorf("the problem is %q", s.Problem)
		}
	})
}
