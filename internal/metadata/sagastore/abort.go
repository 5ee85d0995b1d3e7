package sagastore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

var errUnchanged = errors.New("unchanged")

// AbortRule says what an abort does while a step's action is in flight.
type AbortRule string

// The rules.
const (
	AbortCompensates AbortRule = "compensate"
	// AbortCancels is for an action that cannot be undone. The saga is compensated only if
	// the action can still be cancelled.
	AbortCancels AbortRule = "cancel"
	AbortTooLate AbortRule = "too late"
)

// Abort makes a saga compensate, unless it does so already. The decision is stored as a
// reason and as expired deadlines.
func (s Store) Abort(ctx context.Context, tx storage.Tx, name, id, reason string) error {
	err := s.Change(ctx, tx, name, id, func(saga *sagastate.Saga) error {
		if saga.Reason != "" {
			return errUnchanged
		}
		known, err := s.lockDefinitions(ctx, tx, name, sagastate.Version(saga.Definition))
		if err != nil {
			return err
		}
		return abort(saga, known.Find(saga.Definition).Abort, storage.CleanError(reason))
	})
	if errors.Is(err, errUnchanged) {
		return nil
	}
	return err
}

// CheckAbort returns the refusal that Abort would give for a saga as it was read, or nil.
func (s Store) CheckAbort(ctx context.Context, saga *sagastate.Saga) error {
	if saga.Reason != "" {
		return nil
	}
	known, err := s.Definitions(ctx, saga.Name, sagastate.Version(saga.Definition))
	if err != nil {
		return err
	}
	trial := sagastate.Saga{Steps: slices.Clone(saga.Steps)}
	for i, step := range trial.Steps {
		trial.Steps[i].Calls = slices.Clone(step.Calls)
	}
	return abort(&trial, known.Find(saga.Definition).Abort, "")
}

func abort(s *sagastate.Saga, rules []AbortRule, reason string) error {
	now := time.Now().UTC()
	err := sagastate.ErrTooLate
	for i, step := range s.Steps {
		call := step.InFlight()
		switch {
		case call == nil || call.Op == sagastate.Confirm:
			continue
		case len(rules) != len(s.Steps):
			return sagastate.ErrUnknownDefinition
		case rules[i] == AbortCompensates:
			s.Reason = fmt.Sprint(sagastate.Aborted, ": ", reason)
		case rules[i] != AbortCancels || call.HasRun() || call.Op == sagastate.Action && call.Repair == sagastate.Resolve:
			return sagastate.ErrTooLate
		}
		if call.Op == sagastate.Action && call.Repair != sagastate.Resolve {
			call.Ran = call.HasRun()
			call.Stuck = false
			call.Repair = ""
			call.Deadline = now
		}
		s.Aborted = reason
		s.Due = now
		err = nil
	}
	return err
}
