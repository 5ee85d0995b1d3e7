package operator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/capbus/gocap/internal/metadata/sagamarker"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// ActionEraseSaga is the action of Services.EraseSaga.
const ActionEraseSaga Action = "erase saga"

// ErrSagaUnfinished is the refusal to erase a saga that still needs its data.
var ErrSagaUnfinished = errors.New("the saga has not finished; wait for it, or end it with 'gocap saga abort', 'retry' or 'resolve', and then erase it")

// EraseSaga removes the data, headers, results, reasons and errors of a finished saga, also from its
// participants' markers and from the audit log. Ids and outcomes stay, so that no step runs again.
// The services must include the coordinator and all participants. The saga's messages are not affected.
//
// Result.Done counts the saga and its markers. The call can be repeated, and must be after an error.
// It can fail with sagastate.ErrNotFound, and refuses with ErrSagaUnfinished.
func (s Services) EraseSaga(ctx context.Context, name, id string) (total Result, err error) {
	var runs []*sagastate.Saga
	for _, o := range s {
		switch saga, err := o.Saga(ctx, name, id); {
		case errors.Is(err, sagastate.ErrNotFound):
		case err != nil:
			return total, err
		case !saga.Status.Finished():
			total.refuse(id, ErrSagaUnfinished)
			return total, nil
		default:
			runs = append(runs, saga)
		}
	}
	if len(runs) == 0 {
		return total, fmt.Errorf("operator: erase saga %.100s %.255q: %w", name, id, sagastate.ErrNotFound)
	}
	for _, o := range s {
		for _, saga := range runs {
			r, err := o.eraseRun(ctx, saga)
			total.Done += r.Done
			if err != nil {
				return total, err
			}
			if r.AuditError != "" {
				total.AuditError = r.AuditError
			}
		}
	}
	return total, nil
}

// eraseRun erases what this service holds of a saga.
func (o *Operator) eraseRun(ctx context.Context, saga *sagastate.Saga) (Result, error) {
	target := sagaTarget(saga.Name, saga.ID)
	return o.audited(ctx, ActionEraseSaga, target, func(r *Result, _ func()) error {
		changes := []sagaChange{func(ctx context.Context, store sagastore.Store, tx storage.Tx) error {
			return store.Change(ctx, tx, saga.Name, saga.ID, eraseState)
		}}
		for _, step := range saga.Steps {
			changes = append(changes, eraseMarker(sagamarker.Key(saga.Run, step.Name)))
		}
		for _, change := range changes {
			switch err := o.inSagaTx(ctx, change); {
			case err == nil:
				r.Done++
			case errors.Is(err, storage.ErrNoSagas):
				return nil
			case !errors.Is(err, sagastate.ErrNotFound):
				return err
			}
		}
		_, err := o.eraseAuditValues(ctx, func(of, _ string) bool { return strings.HasPrefix(of, target) })
		return err
	})
}

func eraseState(s *sagastate.Saga) error {
	if !s.Status.Finished() { // a conflict has reopened it
		return ErrSagaUnfinished
	}
	s.Erased = true
	s.Data = nil
	s.Trace = nil
	s.Results = nil
	eraseText(&s.Reason)
	eraseText(&s.Aborted)
	for _, step := range s.Steps {
		for i := range step.Calls {
			call := &step.Calls[i]
			call.Ran = call.HasRun()
			eraseText(&call.Error)
		}
	}
	return nil
}

func eraseMarker(key storage.SagaKey) sagaChange {
	return func(ctx context.Context, store sagastore.Store, tx storage.Tx) error {
		content, err := store.LockSaga(ctx, tx, key)
		if err != nil {
			return err
		}
		if content == nil {
			return sagastate.ErrNotFound
		}
		var m sagamarker.Marker
		if err := json.Unmarshal(content, &m); err != nil {
			return fmt.Errorf("the marker %s is damaged: %w", key.ID, err)
		}
		m.Result = nil
		eraseText(&m.Reason)
		record, err := m.Record(key)
		if err != nil {
			return err
		}
		return store.UpdateSaga(ctx, tx, record)
	}
}

// eraseText keeps whether there was a text, on which a saga's status depends.
func eraseText(text *string) {
	if *text != "" {
		*text = erasedText
	}
}
