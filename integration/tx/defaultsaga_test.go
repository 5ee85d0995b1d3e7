package tx

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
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

// On MySQL, starting a saga that exists locks it until the application commits.
func TestCoordinatorDoesNotDeadlockWithRepeatedStarts(t *testing.T) {
	t.Parallel()
	def := saga.Definition[string]{Name: "text", Steps: []saga.Step[string]{
		{Name: "set", Timeout: time.Hour, Action: saga.Await(func(data *string, s string) { *data = s })},
	}}
	store, ids := harness.NewStore(t, "mariadb"), strings.Split("abcdefghijklmnopqrstuvwxyz", "")
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(def.Coordinator(subscribe.Group("g"))))
	start := func(tx cap.Tx, id string) {
		_, err := def.Start(t.Context(), bus, tx, id, strings.Repeat("x", 5000)) // InnoDB aborts the transaction that has locked fewer pages
		harness.Must(t, err)
	}
	for _, id := range ids {
		start(cap.NoTx, id)
	}
	tx, err := store.Begin(t.Context())
	harness.Must(t, err)
	defer tx.Rollback()
	start(tx.Value(), "new")
	start(tx.Value(), "z")
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
		for _, id := range ids {
			err = errors.Join(err, def.Signal(ctx, bus, tx, id, "set", id))
		}
		return err
	}))
	testwait.Eventually(t, "the coordinator waits for the lock", func() bool {
		return harness.Int(t, store.DB(), `SELECT count(*) FROM information_schema.processlist
			WHERE db = database() AND time >= 1 AND info LIKE 'SELECT content%FOR UPDATE'`) > 0
	})
	start(tx.Value(), "y")
	harness.Must(t, tx.Commit())
	for _, id := range ids {
		if state, err := def.Wait(t.Context(), bus, id); err != nil || state.Status != saga.Completed || state.Data != id {
			t.Errorf("saga %s is %s with %.10q: %v", id, state.Status, state.Data, err)
		}
	}
}

func TestHangingSagaKeepsNoOtherLocked(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb", harness.MongoDB} { // SQLite has a single writer
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			release := make(chan struct{})
			defer close(release)
			def := saga.Definition[int]{Name: "sum", Steps: []saga.Step[int]{{Name: "add", Timeout: time.Hour, Action: saga.Await(func(sum *int, n int) {
				*sum += n
				if n == 3 {
					<-release
				}
			})}}}
			bus := harness.StartBus(t, harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8), memqueue.New(memqueue.Config{}),
				harness.WithSubscriptions(def.Coordinator(subscribe.Group("g"), subscribe.Concurrency(4))))
			harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
				for i := 0; i < 6 && err == nil; i++ {
					_, err = def.Start(ctx, bus, tx, strconv.Itoa(i), 0)
					err = errors.Join(err, def.Signal(ctx, bus, tx, strconv.Itoa(i), "add", i))
				}
				return err
			}))
			for _, i := range []int{0, 1, 2, 4, 5} {
				if state, err := def.Wait(t.Context(), bus, strconv.Itoa(i)); err != nil || state.Status != saga.Completed || state.Data != i {
					t.Errorf("saga %d is %s with the sum %d: %v", i, state.Status, state.Data, err)
				}
			}
		})
	}
}
