package memstore_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

func TestDeadlockOfSagaLocksIsAConflict(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := memstore.New(memstore.Config{})
		lock := func(tx storage.Tx, id string) error {
			_, err := s.LockSaga(t.Context(), tx, storage.SagaKey{Name: "order", ID: id})
			return err
		}
		first, _ := s.Begin(t.Context())
		second, _ := s.Begin(t.Context())
		if err := errors.Join(lock(first, "a"), lock(second, "b")); err != nil {
			t.Fatal(err)
		}
		waited := make(chan error)
		go func() { waited <- lock(first, "b") }()
		synctest.Wait()
		if err := lock(second, "a"); !errors.Is(err, storage.ErrConflict) {
			t.Errorf("got %v, want a conflict", err)
		}
		if err := errors.Join(second.Rollback(), <-waited, first.Commit()); err != nil {
			t.Error(err)
		}
	})
}
