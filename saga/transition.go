package saga

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// transition is the state machine. It applies one event to a saga and collects the
// messages to publish, without any I/O.
type transition[D any] struct {
	def        Definition[D]
	saga       *sagastate.Saga
	now        time.Time
	maxPayload int

	out        []cap.Outgoing
	newlyStuck bool
}

// reply applies the reply to a step, and reports false for one that is late or a duplicate.
func (t *transition[D]) reply(i int, r reply) bool {
	call := t.saga.Steps[i].InFlight()
	if call == nil || call.Op != r.Op {
		return false
	}
	reason := storage.CleanError(cmp.Or(r.Reason, "no reason given"))
	switch {
	case r.Outcome == sagastate.Succeeded:
		if err := t.keepResult(i, call.Op, r.Result); err != nil {
			t.stick(call, "the action succeeded, but its result cannot be used: "+err.Error())
		} else {
			t.end(call, r.Outcome, "")
		}
	case r.Outcome == sagastate.Refused && (call.Op == sagastate.Cancel || t.mayFail(i, call)):
		t.end(call, r.Outcome, reason)
		t.abort(i, call)
	default:
		t.giveUp(i, call, sagastate.Failed, reason)
	}
	return true
}

// tick applies expired deadlines and the repairs that operators have asked for.
func (t *transition[D]) tick() {
	for i, step := range t.saga.Steps {
		switch call := step.InFlight(); {
		case call == nil:
		case call.Repair == sagastate.Retry:
			call.Retries++
			t.send(i, call)
		case call.Repair == sagastate.Resolve:
			t.resolve(i, call)
		case !call.Stuck && !call.Deadline.After(t.now):
			t.giveUp(i, call, sagastate.TimedOut, "no reply within "+t.timeout(i, call).String())
		}
	}
}

// resolve also notifies the participant, so that a later retry of its failed message does
// not repeat what was done by hand.
func (t *transition[D]) resolve(i int, call *sagastate.Call) {
	c := t.command(i, call)
	c.Op, c.Resolves, c.ValidUntil = opResolve, call.Op, t.now.Add(t.def.retention())
	t.out = append(t.out, cap.Outgoing{Topic: t.def.Steps[i].command(call.Op).topic, Msg: c})
	if t.end(call, sagastate.Resolved, call.Error); call.Op == sagastate.Cancel {
		t.abort(i, call)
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
	if t.end(call, outcome, reason); t.def.Steps[i].Compensate.isSet() {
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
	*call = sagastate.Call{Op: call.Op, StartedAt: call.StartedAt, ValidUntil: call.ValidUntil, Retries: call.Retries, EndedAt: t.now, Outcome: outcome, Error: reason}
}

// stick leaves the call in flight, so that a late success still continues the saga.
func (t *transition[D]) stick(call *sagastate.Call, problem string) {
	if call.Repair != "" {
		return // an operator has decided already
	}
	t.newlyStuck = t.newlyStuck || !call.Stuck
	call.Stuck, call.Error, call.Deadline = true, storage.CleanError(problem), time.Time{}
}

// advance starts the next calls once none is in flight, and updates the status.
func (t *transition[D]) advance() {
	s := t.saga
	aborted := s.Reason != ""
	active := slices.ContainsFunc(s.Steps, func(step sagastate.Step) bool { return step.InFlight() != nil })
	if !active && aborted {
		active = t.beginCompensations()
	} else if !active {
		active = t.beginActions() || t.beginConfirmations()
	}
	switch {
	case active:
		s.Status = s.ActiveStatus()
	case aborted:
		s.Status, s.EndedAt = Compensated, t.now
	default:
		s.Status, s.EndedAt = Completed, t.now
	}
	t.schedule()
}

// schedule keeps a due time that is merely early, which saves an index update per step.
func (t *transition[D]) schedule() {
	var deadlines []time.Time
	for _, step := range t.saga.Steps {
		if call := step.InFlight(); call != nil && call.Repair != "" {
			deadlines = append(deadlines, t.now)
		} else if call != nil && !call.Stuck {
			deadlines = append(deadlines, call.Deadline)
		}
	}
	if len(deadlines) == 0 {
		t.saga.Due = time.Time{}
		return
	}
	if t.saga.Due.After(t.now) {
		deadlines = append(deadlines, t.saga.Due)
	}
	t.saga.Due = slices.MinFunc(deadlines, time.Time.Compare)
}

func (t *transition[D]) has(i int, op sagastate.Op) bool {
	return slices.ContainsFunc(t.saga.Steps[i].Calls, func(c sagastate.Call) bool { return c.Op == op })
}

func (t *transition[D]) beginActions() (begun bool) {
	for i, step := range t.def.Steps {
		if begun && !step.WithPrevious {
			break
		}
		if !t.has(i, sagastate.Action) {
			t.begin(i, sagastate.Action)
			begun = true
		}
	}
	return begun
}

func (t *transition[D]) beginConfirmations() (begun bool) {
	for i, step := range t.def.Steps {
		if step.Confirm.isSet() && !t.has(i, sagastate.Confirm) {
			t.begin(i, sagastate.Confirm)
			begun = true
		}
	}
	return begun
}

func (t *transition[D]) beginCompensations() (begun bool) {
	for i, step := range slices.Backward(t.def.Steps) {
		if calls := t.saga.Steps[i].Calls; step.Compensate.isSet() && len(calls) == 1 && calls[0].Outcome != sagastate.Refused {
			t.begin(i, sagastate.Compensate)
			begun = true
		}
		if begun && !step.WithPrevious {
			break
		}
	}
	return begun
}

func (t *transition[D]) begin(i int, op sagastate.Op) {
	step := &t.saga.Steps[i]
	call := sagastate.Call{Op: op, StartedAt: t.now, ValidUntil: t.now.Add(t.def.retention())}
	if op == sagastate.Cancel || op == sagastate.Compensate && !t.actionSucceeded(i) {
		// A missing marker proves that the action never ran only while it cannot have expired.
		call.ValidUntil = step.Calls[0].ValidUntil
	}
	step.Calls = append(step.Calls, call)
	t.send(i, step.InFlight())
}

func (t *transition[D]) actionSucceeded(i int) bool {
	outcome := t.saga.Steps[i].Calls[0].Outcome
	return outcome == sagastate.Succeeded || outcome == sagastate.Resolved
}

func (s Step[D]) command(op sagastate.Op) Command[D] {
	switch op {
	case sagastate.Compensate:
		return s.Compensate
	case sagastate.Confirm:
		return s.Confirm
	}
	return s.Action
}

func (t *transition[D]) command(i int, call *sagastate.Call) command {
	return command{
		Info:    Info{Saga: t.saga.Name, ID: t.saga.ID, Run: t.saga.Run, Step: t.def.Steps[i].Name, Op: call.Op},
		ReplyTo: t.def.replyTopic(), ValidUntil: call.ValidUntil, Retries: call.Retries,
		MustSucceed: call.Op == sagastate.Action && t.def.forwardOnly(i), ActionSucceeded: t.actionSucceeded(i),
	}
}

func (t *transition[D]) send(i int, call *sagastate.Call) {
	call.Stuck, call.Repair, call.Error, call.Deadline = false, "", "", t.now.Add(t.timeout(i, call))
	c, spec := t.command(i, call), t.def.Steps[i].command(call.Op)
	if call.Op != sagastate.Cancel {
		err := t.withData(func(data *D) (err error) {
			if c.Payload, err = spec.payload(*data); len(c.Payload) > t.maxPayload {
				return fmt.Errorf("its payload has %d bytes; at most %d fit into a message", len(c.Payload), t.maxPayload)
			}
			return err
		})
		if err != nil {
			t.stick(call, "the command cannot be built: "+err.Error())
			return
		}
	}
	t.out = append(t.out, cap.Outgoing{Topic: spec.topic, Msg: c})
}

func (t *transition[D]) keepResult(i int, op sagastate.Op, result []byte) error {
	apply := t.def.Steps[i].command(op).apply
	if apply == nil {
		return nil
	}
	return t.withData(func(data *D) error {
		if err := apply(data, result); err != nil {
			return err
		}
		encoded, err := transport.JSON.Encode(data)
		if err == nil {
			t.saga.Data = encoded
		}
		return err
	})
}

// withData runs the application's code on a copy of the data.
func (t *transition[D]) withData(f func(*D) error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	data, err := decodeData[D](t.saga.Data)
	if err != nil {
		return err
	}
	return f(&data)
}
