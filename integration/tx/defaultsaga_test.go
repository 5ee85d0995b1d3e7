package tx

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const defaultSagas = 24

// runDefaultSagas completes sagas of three steps, with an instance for each store. A message has one attempt.
func runDefaultSagas(t *testing.T, parallel bool, stores ...storage.Storage) {
	t.Helper()
	def := saga.Definition[int]{Name: "sum"}
	for i := range 3 {
		def.Steps = append(def.Steps, saga.Step[int]{
			Name: "step" + strconv.Itoa(i), Timeout: time.Hour, WithPrevious: parallel && i > 0,
			Action: saga.Call("echo", func(int) int { return 1 << i }, func(sum *int, n int) { *sum += n }),
		})
	}
	subs := harness.WithSubscriptions(def.Coordinator(subscribe.Group("coordinator"), subscribe.FailedRetryCount(1)),
		saga.ParticipantWithResult("echo", func(_ context.Context, n int) (int, error) { return n, nil }, subscribe.Group("g")))
	queue := memqueue.New(memqueue.Config{})
	var bus *cap.Bus
	for _, store := range stores {
		bus = harness.StartBus(t, store, queue, subs)
	}
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
		for i := 0; i < defaultSagas && err == nil; i++ {
			_, err = def.Start(ctx, bus, tx, strconv.Itoa(i), 0)
		}
		return err
	}))
	for i := range defaultSagas {
		if state, err := def.Wait(t.Context(), bus, strconv.Itoa(i)); err != nil || state.Status != saga.Completed || state.Data != 7 {
			t.Errorf("saga %d is %s with the sum %d: %v", i, state.Status, state.Data, err)
		}
	}
}

func TestTwoCoordinatorsApplyEachParallelReplyOnce(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		dsn := harness.NewDSN(t, kind)
		runDefaultSagas(t, true, harness.OpenAnyStore(t, kind, dsn, 8), harness.OpenAnyStore(t, kind, dsn, 8))
	})
}

// These counts hold however the replies happen to be divided among transactions.
func TestCoordinatorWritesEachTableOncePerTransaction(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "postgres")
	harness.Must(t, errors.Join(store.Migrate(t.Context()), store.MigrateSagas(t.Context())))
	harness.Must(t, store.DB().Exec(`CREATE TABLE writes (tx bigint, name text, n int, of_saga bool);
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
			INSERT INTO writes SELECT txid_current(), TG_TABLE_NAME, count(*), bool_or(to_jsonb(w)->>'run' IS NOT NULL) FROM written w;
			RETURN NULL;
		END$$;
		CREATE TRIGGER note AFTER UPDATE ON cap_sagas REFERENCING NEW TABLE AS written EXECUTE FUNCTION note();
		CREATE TRIGGER note AFTER UPDATE ON cap_received REFERENCING NEW TABLE AS written EXECUTE FUNCTION note();
		CREATE TRIGGER note AFTER INSERT ON cap_published REFERENCING NEW TABLE AS written EXECUTE FUNCTION note()`).Error)
	runDefaultSagas(t, false, store)
	const ofCoordinator = " FROM writes WHERE name = ? AND tx IN (SELECT tx FROM writes WHERE of_saga)"
	for table, perSaga := range map[string]int{"cap_sagas": 3, "cap_received": 3, "cap_published": 2} {
		rows := harness.Int(t, store.DB(), "SELECT sum(n)"+ofCoordinator, table)
		extra := harness.Int(t, store.DB(), "SELECT count(*) - count(DISTINCT tx)"+ofCoordinator, table)
		if rows != perSaga*defaultSagas || extra != 0 {
			t.Errorf("%s: %d rows and %d extra statements, want %d and none", table, rows, extra, perSaga*defaultSagas)
		}
	}
}
