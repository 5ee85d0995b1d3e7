package mysql_test

import (
	"bytes"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

func beginTx(t *testing.T, s *gormstore.Store) storage.Tx {
	t.Helper()
	tx, err := s.Begin(t.Context())
	must(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	return tx
}

// storeSagas inserts running sagas, and returns the records that complete them.
func storeSagas(t *testing.T, s *gormstore.Store, ids ...string) (completed []storage.SagaRecord) {
	t.Helper()
	must(t, s.MigrateSagas(t.Context()))
	tx := beginTx(t, s)
	for _, id := range ids {
		r := storage.SagaRecord{Name: "order", ID: id, Run: id, Status: "running", Content: []byte(id)}
		_, err := s.InsertSaga(t.Context(), tx.Value(), r)
		must(t, err)
		r.Status = "completed"
		completed = append(completed, r)
	}
	must(t, tx.Commit())
	return completed
}

func TestSagaBatchLocksOnlyItsRows(t *testing.T) {
	t.Parallel()
	for _, param := range []string{"interpolateParams=false", isolation(t, "SERIALIZABLE")} {
		s := open(t, dsn(t, newDatabase(t, ""), param, "innodb_lock_wait_timeout=3600"))
		batches := builtin.SagaBatches(s)
		records, tx := storeSagas(t, s, "b", "d", "f", "e"), beginTx(t, s)
		_, err := batches.LockSagas(t.Context(), tx, "order", []string{"b", "d", "f"}, sagabatch.MayFail)
		must(t, err)
		for _, ids := range [][]string{{"d", "e"}, {"e", "f"}} {
			other := beginTx(t, s)
			if _, err := batches.LockSagas(t.Context(), other, "order", ids, sagabatch.MayFail); err == nil {
				t.Errorf("%s: two transactions have locked one of %v", param, ids)
			}
			_ = other.Rollback()
		}
		must(t, batches.UpdateSagas(t.Context(), tx, records[:3]))
		storeSagas(t, s, "a", "c", "g")
		_, err = batches.LockSagas(t.Context(), beginTx(t, s), "order", []string{"a", "c", "e", "g"}, sagabatch.MayFail)
		must(t, err)
	}
}

func TestSagaBatchLocksInOrder(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	records, holder, waiter := storeSagas(t, s, "a", "b", "c"), beginTx(t, s), beginTx(t, s)
	_, err := s.LockSaga(t.Context(), holder, records[1].SagaKey)
	must(t, err)
	locked := make(chan error, 1)
	go func() {
		_, err := builtin.SagaBatches(s).LockSagas(t.Context(), waiter, "order", []string{"a", "b", "c"}, sagabatch.Wait)
		locked <- err
	}()
	isFree := func(id string) bool {
		return s.DB().Exec("SELECT id FROM cap_sagas WHERE name = 'order' AND id = ? FOR UPDATE NOWAIT", id).Error == nil
	}
	testwait.Eventually(t, "only the saga before the busy one is locked", func() bool { return !isFree("a") && isFree("c") })
	must(t, holder.Commit())
	must(t, <-locked)
}

func TestSagaBatchAfterItsTransactionIsRefused(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	records, tx := storeSagas(t, s, "a", "b"), beginTx(t, s)
	tx.Value().(*gorm.DB).Exec("ROLLBACK") // it is refused, and fails the transaction
	err := builtin.SagaBatches(s).UpdateSagas(t.Context(), tx, records)
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_sagas WHERE status = 'completed'"); err == nil || n > 0 {
		t.Errorf("%d sagas were updated: %v", n, err)
	}
}

func TestSagaBatchAboveThePacketSize(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	own := testenv.StartMariaDB(t).DSN
	db := adminOf(t, own)
	packet(t, db, 4<<20)
	s, ids := open(t, dsnOf(t, own, databaseOf(t, db, ""))), []string{"a", "b", "c", "d", "e"}
	records, tx := storeSagas(t, s, ids...), beginTx(t, s)
	for i := range records {
		records[i].Content = bytes.Repeat([]byte{'\''}, 900<<10+i) // each byte takes two in the text
	}
	must(t, builtin.SagaBatches(s).UpdateSagas(t.Context(), tx, records))
	contents, err := builtin.SagaBatches(s).LockSagas(t.Context(), tx, "order", ids, sagabatch.Wait)
	must(t, err)
	for _, r := range records {
		if !bytes.Equal(contents[r.ID], r.Content) {
			t.Errorf("saga %s has %d bytes, want %d", r.ID, len(contents[r.ID]), len(r.Content))
		}
	}
}
