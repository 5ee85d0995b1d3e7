package saga

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// transition is the state machine. It applies one event to a saga and collects the
// messages to publish, without any I/O.
type transition[D any] struct {
	def        Definition[D]
	saga       *sagastate.Saga
	now        time.Time
	maxPayload int
	unreadable error // why the data can never be decrypted, or nil
	unsealable bool  // the row is plaintext, and its key was destroyed

	out                       []cap.Outgoing
	newlyStuck, newlyFinished bool
}

func (d Definition[D]) newTransition(bus *cap.Bus, s *sagastate.Saga) *transition[D] {
	return &transition[D]{def: d, saga: s, now: time.Now().UTC().Truncate(time.Millisecond), maxPayload: maxPayload(bus, s.Trace)}
}

// answered returns the call in flight that a reply answers, or nil.
func (t *transition[D]) answered(i int, r reply) *sagastate.Call {
	if call := t.saga.Steps[i].InFlight(); call != nil && r.answers(*call) && !t.def.Steps[i].command(call.Op).awaits {
		return call
	}
	return nil
}

// answers also accepts the outcome of an action for its cancellation, which asks for just that.
func (r reply) answers(call sagastate.Call) bool {
	return r.Op == call.Op || r.Op == sagastate.Action && call.Op == sagastate.Cancel && r.Outcome != sagastate.Failed
}

// reply applies the reply to a step, and reports whether the saga has changed.
func (t *transition[D]) reply(i int, r reply) bool {
	call := t.answered(i, r)
	if call == nil {
		return t.lateReply(i, r)
	}
	reason := storage.CleanError(cmp.Or(r.Reason, "no reason given"))
	switch {
	case r.Outcome == sagastate.Succeeded:
		if err := t.keepResult(i, call.Op, r.Result); err != nil {
			t.stickAfterSuccess(call, sagastate.UnusableResult+err.Error())
		} else {
			t.end(call, r.Outcome, "")
		}
	case r.Outcome == sagastate.Refused && (call.Op == sagastate.Cancel || t.mayFail(i, call)):
		t.end(call, r.Outcome, reason)
		t.abort(i, call)
	case r.Retries != call.Retries:
		return false // an earlier command has failed, and the latest can still run
	default:
		// A stored reply of format 2 says only in the reason that the command may have run.
		// A step that calls another system may have had its effect there.
		call.Halted = r.Outcome == sagastate.Failed && !r.MayHaveRun && !strings.Contains(reason, mayHaveRun) &&
			!call.HasRun() && !t.def.Steps[i].AlwaysCompensate
		t.giveUp(i, call, sagastate.Failed, reason)
	}
	return true
}

// unusableReply records a success whose message has failed permanently.
func (t *transition[D]) unusableReply(i int, r reply, cause string) bool {
	call := t.answered(i, r)
	if call == nil {
		return t.lateReply(i, r)
	}
	t.stickAfterSuccess(call, "the command succeeded, but its reply cannot be applied: "+cause)
	return true
}

// lateReply finds a success that contradicts what an operator has declared, or that the saga has not asked for.
func (t *transition[D]) lateReply(i int, r reply) bool {
	for _, call := range t.saga.Steps[i].Calls {
		switch {
		case r.Outcome != sagastate.Succeeded || !r.answers(call) || call.Outcome != sagastate.Resolved || call.Ran:
		case call.Op == sagastate.Cancel:
			return t.conflict(i, "the action has run, although it was resolved as having no effect; undo it by hand, then resolve the step")
		case r.AlreadyRan:
			return t.conflict(i, fmt.Sprintf("the %s command has run, although it was resolved as done by hand; "+
				"if its work was done twice, correct that, then resolve the step", call.Op))
		}
	}
	return t.noteUnrequested(i, r)
}

// conflict reports false if the conflict is known.
func (t *transition[D]) conflict(i int, problem string) bool {
	found := sagastate.Conflict{Step: t.def.Steps[i].Name, Problem: problem}
	if slices.ContainsFunc(t.saga.Conflicts, func(c sagastate.Conflict) bool { return c.Step == found.Step && c.Problem == problem }) {
		return false
	}
	t.saga.Conflicts = append(t.saga.Conflicts, found)
	t.newlyStuck = true
	return true
}

// signal completes a step that awaits it, even before the step's turn.
func (t *transition[D]) signal(i int, payload []byte) (changed bool, unusable error) {
	step := &t.saga.Steps[i]
	if !t.awaitsSignal(i) {
		return t.lateSignal(i), nil
	}
	if err := t.keepResult(i, sagastate.Action, payload); err != nil {
		return false, err
	}
	if len(step.Calls) == 0 {
		step.Calls = append(step.Calls, sagastate.Call{Op: sagastate.Action, StartedAt: t.now})
	}
	t.end(&step.Calls[0], sagastate.Succeeded, "")
	return true, nil
}

func (t *transition[D]) awaitsSignal(i int) bool {
	calls := t.saga.Steps[i].Calls
	return len(calls) == 0 && t.saga.Reason == "" || len(calls) > 0 && calls[0].Outcome == ""
}

// lateSignal raises a conflict for a step's first signal, if that has an effect to undo.
func (t *transition[D]) lateSignal(i int) bool {
	signalled := slices.ContainsFunc(t.saga.Steps, func(s sagastate.Step) bool { // by name, since the saga may have another version
		return s.Name == t.def.Steps[i].Name && len(s.Calls) > 0 && succeeded(s.Calls[0])
	})
	return !signalled && t.def.Steps[i].Compensate.isSet() &&
		t.conflict(i, "the signal came after the saga had stopped waiting; do the step's compensation by hand, then resolve the step")
}

// unusableSignal records a signal whose message has failed permanently. It begins the step
// out of turn if need be, which holds the saga until an operator decides.
func (t *transition[D]) unusableSignal(i int, cause string) bool {
	if !t.awaitsSignal(i) {
		return t.lateSignal(i)
	}
	if len(t.saga.Steps[i].Calls) == 0 {
		t.begin(i, sagastate.Action)
	}
	t.stickAfterSuccess(t.saga.Steps[i].InFlight(), "the signal came, but cannot be applied; retry its message or send it again: "+cause)
	return true
}

// applyRepairs applies what operators have asked for, and reports whether there was any.
// It precedes every event, so that a reply meets the state that the operator has declared.
func (t *transition[D]) applyRepairs() (repaired bool) {
	for i, step := range t.saga.Steps {
		call := step.InFlight()
		if call == nil || call.Repair == "" {
			continue
		}
		call.Ran = call.HasRun()
		repaired = true
		if call.Repair == sagastate.Resolve {
			t.resolve(i, call)
		} else {
			call.Retries++
			t.send(i, call)
		}
	}
	return repaired
}

// resolve also notifies the participant, so that a command that is still under way does not
// repeat what was done by hand. A call that has run goes forward, even a cancellation.
func (t *transition[D]) resolve(i int, call *sagastate.Call) {
	if spec := t.def.Steps[i].command(call.Op); !call.Ran && !spec.awaits {
		c := t.command(i, call)
		c.Op = opResolve
		c.Resolves = call.Op
		c.ValidUntil = t.now.Add(t.def.retention())
		c.Deadline = time.Time{}
		t.out = append(t.out, cap.Outgoing{Topic: spec.topic, Msg: c})
	}
	t.end(call, sagastate.Resolved, call.Error)
	if call.Op == sagastate.Cancel && !call.Ran {
		t.abort(i, call)
	}
}

// expire applies an abort, and the deadlines up to a time.
func (t *transition[D]) expire(until time.Time) {
	for i, step := range t.saga.Steps {
		switch call := step.InFlight(); {
		case call == nil || call.Stuck:
		case t.def.isAborted(t.saga, i):
			t.giveUp(i, call, sagastate.Aborted, t.saga.Aborted)
		case call.Deadline.After(until):
		case t.def.Steps[i].command(call.Op).awaits:
			t.giveUp(i, call, sagastate.TimedOut, "no signal within "+t.timeout(i, call).String())
		default:
			t.giveUp(i, call, sagastate.TimedOut, "no reply within "+t.timeout(i, call).String())
		}
	}
}

// mayFail reports whether the saga can recover by itself from the failure of a call.
func (t *transition[D]) mayFail(i int, call *sagastate.Call) bool {
	return call.Op == sagastate.Action && !t.def.forwardOnly(i)
}

func (t *transition[D]) timeout(i int, call *sagastate.Call) time.Duration {
	switch {
	case t.mayFail(i, call):
		return cmp.Or(t.def.Steps[i].Timeout, defaultTimeout)
	case call.Op == sagastate.Action:
		return cmp.Or(t.def.Steps[i].Timeout, t.def.attentionAfter())
	}
	return t.def.attentionAfter()
}

// giveUp handles a call whose effect is unknown.
func (t *transition[D]) giveUp(i int, call *sagastate.Call, outcome sagastate.Outcome, reason string) {
	if !t.mayFail(i, call) {
		t.stick(call, reason)
		return
	}
	t.end(call, outcome, reason)
	if t.def.Steps[i].Compensate.isSet() || t.def.Steps[i].Action.awaits {
		t.abort(i, call)
	} else {
		t.begin(i, sagastate.Cancel)
	}
}

func (t *transition[D]) abort(i int, call *sagastate.Call) {
	if call.Op == sagastate.Cancel {
		call = &t.saga.Steps[i].Calls[0]
	}
	t.saga.Reason = cmp.Or(t.saga.Reason, fmt.Sprintf("step %s %s: %s", t.def.Steps[i].Name, call.Outcome, call.Error))
}

func (t *transition[D]) end(call *sagastate.Call, outcome sagastate.Outcome, reason string) {
	*call = sagastate.Call{
		Op: call.Op, StartedAt: call.StartedAt, ValidUntil: call.ValidUntil, Retries: call.Retries, Ran: call.Ran && outcome != sagastate.Succeeded,
		EndedAt: t.now, Outcome: outcome,
	}
	setError(call, reason)
}

// setError stores a text that can be a participant's or an operator's. A leading space keeps HasRun
// from taking it for that of an unusable result, also in other releases.
func setError(call *sagastate.Call, text string) {
	call.Error = text
	if call.HasRun() && !call.Ran {
		call.Error = " " + text
	}
}

// stick leaves the call in flight, so that a late success still continues the saga.
func (t *transition[D]) stick(call *sagastate.Call, problem string) {
	t.newlyStuck = t.newlyStuck || !call.Stuck
	call.Ran = call.HasRun()
	call.Stuck = true
	setError(call, storage.CleanError(problem))
	call.Deadline = time.Time{}
}

func (t *transition[D]) stickAfterSuccess(call *sagastate.Call, problem string) {
	call.Ran = true
	t.stick(call, problem)
	call.Halted = false
}

func (t *transition[D]) keepResult(i int, op sagastate.Op, result []byte) error {
	step := t.def.Steps[i]
	if apply := step.command(op).apply; apply != nil {
		err := t.withData(func(data *D) error {
			if err := apply(data, result); err != nil {
				return err
			}
			encoded, err := encodeData(data)
			if err == nil {
				t.saga.Data = encoded
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if (op == sagastate.Action || op == sagastate.Cancel) && len(result) > 0 && (step.Compensate.isSet() || step.Confirm.isSet()) {
		if t.saga.Results == nil {
			t.saga.Results = map[string]json.RawMessage{}
		}
		t.saga.Results[step.Name] = result
	}
	return nil
}

// withData runs the application's code on a copy of the data.
func (t *transition[D]) withData(f func(*D) error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	if t.unreadable != nil {
		return t.unreadable
	}
	data, err := decodeData[D](t.saga.Data)
	if err != nil {
		return err
	}
	return f(&data)
}
