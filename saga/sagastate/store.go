package sagastate

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// Store reads sagas from a storage.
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
func (s Store) List(ctx context.Context, q storage.SagaQuery) ([]*Saga, error) {
	contents, err := s.Sagas(ctx, q)
	if err != nil {
		return nil, err
	}
	sagas := make([]*Saga, len(contents))
	for i, content := range contents {
		if sagas[i], err = decode(content); err != nil {
			return nil, err
		}
	}
	return sagas, nil
}

// Get returns a saga or ErrNotFound.
func (s Store) Get(ctx context.Context, name, id string) (*Saga, error) {
	if name == "" || id == "" {
		return nil, ErrNotFound
	}
	found, err := s.List(ctx, storage.SagaQuery{SagaKey: storage.SagaKey{Name: name, ID: id}, Limit: 1})
	if err != nil {
		return nil, err
	}
	if len(found) == 0 || found[0].Run == "" {
		return nil, ErrNotFound
	}
	return found[0], nil
}

// Lock is Get, and locks the saga until tx ends.
func (s Store) Lock(ctx context.Context, tx storage.Tx, name, id string) (*Saga, error) {
	content, err := s.LockSaga(ctx, tx, storage.SagaKey{Name: name, ID: id})
	if err != nil {
		return nil, err
	}
	if content == nil {
		return nil, ErrNotFound
	}
	return decode(content)
}

// UnfinishedDefinitions returns the definitions of a name that have sagas in progress.
func (s Store) UnfinishedDefinitions(ctx context.Context, name string) (all []string, err error) {
	for _, status := range []Status{Running, Compensating, NeedsAttention} {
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
func (s Store) Change(ctx context.Context, tx storage.Tx, name, id string, change func(*Saga) error) error {
	saga, err := s.Lock(ctx, tx, name, id)
	if err != nil {
		return err
	}
	if err := change(saga); err != nil {
		return err
	}
	var keep time.Duration
	if saga.Status = saga.ActiveStatus(); !saga.EndedAt.IsZero() && saga.Status != NeedsAttention {
		// Its last conflict is resolved. It ends again without a coordinator, which may be gone.
		saga.Status = Completed
		saga.Due = (time.Time{})
		if saga.Reason != "" {
			saga.Status = Compensated
		}
		keep = saga.Steps[0].Calls[0].ValidUntil.Sub(saga.StartedAt) // the definition's Retention
	}
	record, err := saga.Record()
	if err != nil {
		return err
	}
	record.Keep = keep
	return s.UpdateSaga(ctx, tx, record)
}
