// Package sagastore reads and writes the stored sagas and their definitions, for packages saga and operator.
package sagastore

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// Store reads and changes the sagas of a storage.
type Store struct{ storage.SagaStore }

// Open fails with storage.ErrNoSagas if the storage does not support sagas.
func Open(s storage.Storage) (Store, error) {
	sagas, ok := storage.As[storage.SagaStore](s)
	if !ok {
		return Store{}, fmt.Errorf("%w: %T does not implement storage.SagaStore", storage.ErrNoSagas, s)
	}
	return Store{sagas}, nil
}

// List returns the sagas that match, newest first.
func (s Store) List(ctx context.Context, q storage.SagaQuery) ([]*sagastate.Saga, error) {
	contents, err := s.Sagas(ctx, q)
	if err != nil {
		return nil, err
	}
	sagas := make([]*sagastate.Saga, len(contents))
	for i, content := range contents {
		if sagas[i], err = Decode(content); err != nil {
			return nil, err
		}
	}
	return sagas, nil
}

// Get returns a saga or sagastate.ErrNotFound.
func (s Store) Get(ctx context.Context, name, id string) (*sagastate.Saga, error) {
	if name == "" || id == "" {
		return nil, sagastate.ErrNotFound
	}
	found, err := s.List(ctx, storage.SagaQuery{Name: name, ID: id, Limit: 1})
	if err != nil {
		return nil, err
	}
	if len(found) == 0 || found[0].Run == "" {
		return nil, sagastate.ErrNotFound
	}
	return found[0], nil
}

// Lock reads a saga, and locks it until tx ends. It returns sagastate.ErrNotFound if there is none.
func (s Store) Lock(ctx context.Context, tx storage.Tx, name, id string) (*sagastate.Saga, error) {
	content, err := s.LockSaga(ctx, tx, storage.SagaKey{Name: name, ID: id})
	if err != nil {
		return nil, err
	}
	if content == nil {
		return nil, sagastate.ErrNotFound
	}
	return Decode(content)
}

// UnfinishedDefinitions returns the definitions of a name that have sagas in progress.
func (s Store) UnfinishedDefinitions(ctx context.Context, name string) (all []string, err error) {
	for _, status := range []sagastate.Status{sagastate.Running, sagastate.Compensating, sagastate.NeedsAttention} {
		definitions, err := s.SagaDefinitions(ctx, name, string(status))
		if err != nil {
			return nil, err
		}
		all = append(all, definitions...)
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// Change applies an operator's or the application's request to a saga in tx. A
// coordinator acts on it at its next poll.
func (s Store) Change(ctx context.Context, tx storage.Tx, name, id string, change func(*sagastate.Saga) error) error {
	saga, err := s.Lock(ctx, tx, name, id)
	if err != nil {
		return err
	}
	if err := change(saga); err != nil {
		return err
	}
	var keep time.Duration
	if saga.Status = ActiveStatus(saga); !saga.EndedAt.IsZero() && saga.Status != sagastate.NeedsAttention {
		// Its last conflict is resolved. It ends again without a coordinator, which may be gone.
		saga.Status = sagastate.Completed
		saga.Due = time.Time{}
		if saga.Reason != "" {
			saga.Status = sagastate.Compensated
		}
		keep = saga.Steps[0].Calls[0].ValidUntil.Sub(saga.StartedAt) // the definition's Retention
	}
	record, err := Record(saga)
	if err != nil {
		return err
	}
	record.Keep = keep
	return s.UpdateSaga(ctx, tx, record)
}

// ActiveStatus returns the status of a saga that has calls in flight.
func ActiveStatus(s *sagastate.Saga) sagastate.Status {
	switch {
	case s.Problem() != "":
		return sagastate.NeedsAttention
	case s.Reason != "":
		return sagastate.Compensating
	}
	return sagastate.Running
}

// Record encodes a saga for the storage.
func Record(s *sagastate.Saga) (storage.SagaRecord, error) {
	content, err := json.Marshal(s)
	return storage.SagaRecord{
		Name: s.Name, ID: s.ID, Run: s.Run, Definition: s.Definition, Status: string(s.Status), Content: content, Due: s.Due,
	}, err
}

// Decode is the reverse of Record.
func Decode(content []byte) (*sagastate.Saga, error) {
	s := new(sagastate.Saga)
	if err := json.Unmarshal(content, s); err != nil {
		return nil, fmt.Errorf("the stored state of a saga is damaged: %w", err)
	}
	return s, nil
}
