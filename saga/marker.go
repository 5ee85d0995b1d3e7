package saga

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const (
	// markerName cannot be the name of a saga.
	markerName = "#marker"
	// clockMargin keeps a marker after its commands have expired, for clocks that differ.
	clockMargin = 24 * time.Hour
)

// marker is what a participant has done for one step of one run. It commits with the
// handler's work, and its row lock keeps the step's commands from overlapping.
type marker struct {
	Action      sagastate.Outcome `json:"action"` // succeeded, or refused if it must never run
	Compensated bool              `json:"compensated,omitempty"`
	Confirmed   bool              `json:"confirmed,omitempty"`
	Result      json.RawMessage   `json:"result,omitempty"`
	Reason      string            `json:"reason,omitempty"`
	RefusedIn   string            `json:"refused_in,omitempty"` // the id of the message that got the refusal
	ValidUntil  time.Time         `json:"valid_until"`
	// Failed holds the retries of the last command of each operation that failed
	// permanently. Only a command with more may run.
	Failed map[sagastate.Op]int `json:"failed,omitempty"`
}

// after returns the marker after a command has succeeded, and whether its handler runs.
func (m marker) after(c command) (next marker, run bool) {
	first := sagastate.Succeeded
	switch c.operation() {
	case sagastate.Action:
		run = m.Action == ""
	case sagastate.Cancel:
		first = sagastate.Refused
	case sagastate.Compensate:
		run = !m.Compensated && (m.Action == sagastate.Succeeded || m.Action == "" && c.ActionSucceeded)
		first, m.Compensated = sagastate.Refused, true
	case sagastate.Confirm:
		run, m.Confirmed = !m.Confirmed, true
	}
	if m.Action = cmp.Or(m.Action, first); c.ValidUntil.After(m.ValidUntil) {
		m.ValidUntil = c.ValidUntil
	}
	return m, run && c.Op != opResolve
}

func (m marker) reply(c command) reply {
	r := reply{Info: c.Info, Outcome: sagastate.Succeeded}
	if c.Op == sagastate.Action || c.Op == sagastate.Cancel {
		if r.Outcome, r.Result = m.Action, m.Result; m.Action == sagastate.Refused {
			r.Reason = cmp.Or(m.Reason, "cancelled before it ran")
		}
	}
	return r
}

func (c command) markerKey() storage.SagaKey {
	return storage.SagaKey{Name: markerName, ID: c.Run + "/" + c.Step}
}

func (m marker) record(c command) (storage.SagaRecord, error) {
	content, err := json.Marshal(m)
	return storage.SagaRecord{
		SagaKey: c.markerKey(), Content: content,
		Keep: max(time.Until(m.ValidUntil.Add(clockMargin)), clockMargin),
	}, err
}

func (s session) insertMarker(ctx context.Context, tx storage.Tx, c command, m marker) (inserted bool, err error) {
	record, err := m.record(c)
	if err == nil {
		inserted, err = s.store.InsertSaga(ctx, tx.Value(), record)
	}
	return inserted, err
}

func (s session) updateMarker(ctx context.Context, tx storage.Tx, c command, m marker) error {
	record, err := m.record(c)
	if err != nil {
		return err
	}
	return s.store.UpdateSaga(ctx, tx, record)
}

// mark records a command as done in tx, and reports whether its handler must run. The
// first command of a step costs one statement.
func (s session) mark(ctx context.Context, tx storage.Tx, c command) (m marker, run bool, err error) {
	m, run = marker{}.after(c)
	inserted, err := s.insertMarker(ctx, tx, c, m)
	if inserted && time.Now().After(c.ValidUntil) {
		err = subscribe.Reject(errors.New("saga: the command is older than the saga's Retention, so it may have run already; check the step and resolve it by hand"))
	}
	if err != nil || inserted {
		return m, run, err
	}
	content, err := s.store.LockSaga(ctx, tx, c.markerKey())
	if err != nil {
		return m, false, err
	}
	var stored marker
	if err := json.Unmarshal(content, &stored); err != nil {
		return m, false, fmt.Errorf("saga: the marker %s is damaged or has just expired: %w", c.markerKey().ID, err)
	}
	m, run = stored.after(c)
	if retries, failed := m.Failed[c.Op]; run && failed && c.Retries <= retries {
		return m, false, subscribe.Reject(errAwaitsOperator)
	}
	return m, run, s.updateMarker(ctx, tx, c, m)
}

var errAwaitsOperator = errors.New("saga: this command has failed permanently and may have been done by hand; " +
	"retry or resolve the saga on its coordinator (gocap saga retry) instead of retrying this message")

// markFailed keeps a command that must succeed from running again until the coordinator
// repeats it. An operator can then do its work by hand without racing a retry of its message.
func (s session) markFailed(ctx context.Context, tx storage.Tx, c command) error {
	m := marker{ValidUntil: c.ValidUntil, Failed: map[sagastate.Op]int{}}
	if (c.MustSucceed || c.ActionSucceeded) && time.Now().Before(c.ValidUntil) {
		if _, err := s.insertMarker(ctx, tx, c, m); err != nil {
			return err
		}
	}
	content, err := s.store.LockSaga(ctx, tx, c.markerKey())
	if err != nil || content == nil { // the step has had no effect, or the command has expired
		return err
	}
	if err := json.Unmarshal(content, &m); err != nil {
		return err
	}
	if m.Failed[c.Op] = max(m.Failed[c.Op], c.Retries); c.ValidUntil.After(m.ValidUntil) {
		m.ValidUntil = c.ValidUntil
	}
	return s.updateMarker(ctx, tx, c, m)
}
