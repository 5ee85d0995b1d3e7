package saga

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/metadata/sagamarker"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// deadlineSkew is how long after its deadline an action still begins, for clocks that
// differ. Running it late is safe, but the saga then has to undo it.
const deadlineSkew = 5 * time.Second

// marker adds a participant's rules to the stored form.
type marker sagamarker.Marker

// after returns the marker after a command has succeeded, and whether its handler runs.
func (m marker) after(c command) (next marker, run bool) {
	first := sagastate.Succeeded
	switch c.operation() {
	case sagastate.Action:
		// A failed action stays failed, because that keeps its marker until the saga reacts.
		_, failed := m.Failed[sagastate.Action]
		if run = m.Action == ""; run && !failed && !c.MustSucceed && !c.Deadline.IsZero() && time.Since(c.Deadline) > deadlineSkew {
			run = false
			first = sagastate.Refused
			m.Reason = "its deadline had passed by the participant's clock before it could run"
		}
	case sagastate.Cancel:
		first = sagastate.Refused
	case sagastate.Compensate:
		run = !m.Compensated && (c.Always || m.Action == sagastate.Succeeded || m.Action == "" && c.ActionSucceeded)
		m.Compensated = true
		if !c.ActionSucceeded || c.Always {
			first = sagastate.Refused
		}
	case sagastate.Confirm:
		run = !m.Confirmed
		m.Confirmed = true
	}
	m.Action = cmp.Or(m.Action, first)
	if c.ValidUntil.After(m.ValidUntil) {
		m.ValidUntil = c.ValidUntil
	}
	if run = run && c.Op != opResolve; run {
		m.Ran = append(slices.Clip(m.Ran), c.Op)
	}
	return m, run
}

func (m marker) done(op sagastate.Op) bool { return sagamarker.Marker(m).Done(op) }

// reply returns the reply to a command that has succeeded. A resolve has one only if the
// operator was wrong.
func (m marker) reply(c command) (r reply, send bool) {
	r = reply{Info: c.Info, Outcome: sagastate.Succeeded, Retries: c.Retries}
	if r.Op = c.operation(); r.Op == sagastate.Action || r.Op == sagastate.Cancel {
		r.Outcome = m.Action
		r.Result = m.Result
		if m.Action == sagastate.Refused {
			r.Reason = cmp.Or(m.Reason, "cancelled before it ran")
		}
	}
	if c.Op == opResolve {
		r.AlreadyRan = slices.Contains(m.Ran, r.Op) || r.Op == sagastate.Cancel && m.Action == sagastate.Succeeded
	}
	return r, c.Op != opResolve || r.AlreadyRan
}

func (c command) markerKey() storage.SagaKey {
	return sagamarker.Key(c.Run, c.Step)
}

// header lets an operator find the marker of an encrypted command.
func (c command) header() cap.PublishOption {
	value, _ := json.Marshal(sagamarker.Command{Run: c.Run, Step: c.Step, Op: c.Op, Retries: c.Retries}) // texts and a number cannot fail
	return cap.WithHeader(sagamarker.CommandHeader, string(value))
}

func (s session) markerRecord(ctx context.Context, c command, m marker) (record storage.SagaRecord, err error) {
	if s.encrypts {
		if m.Result, err = s.markerRow(c).seal(ctx, c.Step, m.Result); err != nil {
			return record, err
		}
	}
	return sagamarker.Marker(m).Record(c.markerKey())
}

func (s session) insertMarker(ctx context.Context, tx storage.Tx, c command, m marker) (inserted bool, err error) {
	record, err := s.markerRecord(ctx, c, m)
	if err == nil {
		inserted, err = s.store.InsertSaga(ctx, tx.Value(), record)
	}
	return inserted, err
}

func (s session) updateMarker(ctx context.Context, tx storage.Tx, c command, m marker) error {
	record, err := s.markerRecord(ctx, c, m)
	if err != nil {
		return err
	}
	return s.store.UpdateSaga(ctx, tx, record)
}

func (s session) lockMarker(ctx context.Context, tx storage.Tx, c command) (m marker, err error) {
	content, err := s.store.LockSaga(ctx, tx, c.markerKey())
	if err != nil {
		return m, err
	}
	if content == nil {
		return m, errNoMarker
	}
	if err := json.Unmarshal(content, &m); err != nil {
		return m, fmt.Errorf("saga: the marker %s is damaged: %w", c.markerKey().ID, err)
	}
	m.Result, err = s.markerRow(c).open(ctx, c.Step, m.Result)
	return m, err
}

const mayHaveRun = "may have run already"

var (
	errNoMarker = errors.New("saga: the step's marker has just expired")
	errExpired  = errors.New("saga: the command is older than the saga's Retention, so it " + mayHaveRun +
		" and its marker may have expired; check the step and resolve it by hand")
	errAwaitsOperator = errors.New("saga: this command has failed permanently and may have been done by hand; " +
		"retry or resolve the saga on its coordinator (gocap saga retry) instead of retrying this message")
)

// isRecreated reports that a marker may be newer than a run of the action c, and so does not
// prove that it never ran.
func (m marker) isRecreated(c command) bool {
	_, held := m.Failed[sagastate.Action]
	return c.Op == sagastate.Action && m.Action == "" && !held && c.expired()
}

// mark records a command as done in tx, and reports whether its handler must run. The
// first command of a step costs one statement.
func (s session) mark(ctx context.Context, tx storage.Tx, c command) (m marker, run bool, err error) {
	m, run = marker{}.after(c)
	inserted, err := s.insertMarker(ctx, tx, c, m)
	if inserted && c.expired() {
		err = subscribe.Reject(errExpired)
	}
	if err != nil || inserted {
		return m, run, err
	}
	stored, err := s.lockMarker(ctx, tx, c)
	if err != nil {
		return m, false, err
	}
	m, run = stored.after(c)
	if retries, failed := m.Failed[c.Op]; run && failed && c.Retries <= retries {
		return m, false, subscribe.Reject(errAwaitsOperator)
	} else if stored.isRecreated(c) {
		return m, false, subscribe.Reject(errExpired)
	}
	return m, run, s.updateMarker(ctx, tx, c, m)
}

// markFailed returns the reply to a command whose message has failed permanently. A failure
// also keeps this and every earlier command of the operation from running, so that an
// operator can do its work by hand. If the handler has nothing to do, because another
// command has succeeded, the reply is that success.
func (s session) markFailed(ctx context.Context, tx storage.Tx, c command, reason string) (reply, error) {
	failure := reply{Info: c.Info, Outcome: sagastate.Failed, Reason: reason, Retries: c.Retries}
	if !c.expired() {
		first := marker{ValidUntil: c.ValidUntil}
		if c.ActionSucceeded || c.Op == sagastate.Confirm { // an old duplicate of the action must not run
			first.Action = sagastate.Succeeded
		}
		if _, err := s.insertMarker(ctx, tx, c, first); err != nil {
			return failure, err
		}
	}
	m, err := s.lockMarker(ctx, tx, c)
	if errors.Is(err, errNoMarker) && c.expired() || err == nil && m.isRecreated(c) {
		failure.Reason = errExpired.Error()
		failure.MayHaveRun = true
		return failure, nil
	} else if err != nil {
		return failure, err
	}
	next, run := m.after(c)
	if !run {
		r, _ := next.reply(c)
		return r, s.updateMarker(ctx, tx, c, next)
	}
	if m.Failed == nil {
		m.Failed = map[sagastate.Op]int{}
	}
	m.Failed[c.Op] = max(m.Failed[c.Op], c.Retries)
	m.ValidUntil = next.ValidUntil
	return failure, s.updateMarker(ctx, tx, c, m)
}
