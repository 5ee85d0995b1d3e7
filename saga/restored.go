package saga

import (
	"fmt"
	"slices"

	"github.com/capbus/gocap/saga/sagastate"
)

// A coordinator that was restored from a backup has forgotten commands that it had sent. If the saga takes the
// same path again, the participants answer from their markers. If it takes another, those commands are conflicts.

// unrequested returns the operation whose success the reply reports, if the saga has no record of it.
func (r reply) unrequested(s *sagastate.Saga) (sagastate.Op, bool) {
	op := r.Op
	if op == sagastate.Cancel { // its reply is the outcome of the action
		op = sagastate.Action
	}
	return op, r.Outcome == sagastate.Succeeded && slices.ContainsFunc(s.Steps, func(step sagastate.Step) bool {
		return step.Name == r.Step && !slices.Contains(step.Unrequested, op) &&
			!slices.ContainsFunc(step.Calls, func(c sagastate.Call) bool { return c.Op == op })
	})
}

// noteUnrequested reports whether the reply has changed the saga.
func (t *transition[D]) noteUnrequested(i int, r reply) bool {
	op, ok := r.unrequested(t.saga)
	if spec := t.def.Steps[i].command(op); !ok || !spec.isSet() || spec.awaits {
		return false
	}
	t.saga.Steps[i].Unrequested = append(t.saga.Steps[i].Unrequested, op)
	return true
}

// raiseUnrequested is called when the saga has nothing left to do. It raises a conflict for each operation that
// contradicts that end.
func (t *transition[D]) raiseUnrequested(aborted bool) {
	for i, step := range t.saga.Steps {
		if aborted && slices.Contains(step.Unrequested, sagastate.Compensate) {
			continue // the step is undone, as it should be
		}
		for _, op := range step.Unrequested {
			if !t.has(i, op) {
				t.conflict(i, fmt.Sprintf("the %s command has run, although the saga has no record of sending it, as after a restore; "+
					"correct the participants' data by hand, then resolve the step", op))
			}
		}
	}
}
