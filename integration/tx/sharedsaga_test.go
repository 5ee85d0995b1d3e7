package tx

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const sharedSagas = 12

// startSharedSagas starts sagas of two parallel steps, so that a transaction has two replies for one
// saga. The steps' payloads are the saga's number with "a" or "b".
func startSharedSagas(t *testing.T, store storage.Storage, step func(context.Context, *gorm.DB, string) error, opts ...subscribe.Option) {
	t.Helper()
	def := saga.Definition[string]{Name: "pair", Steps: []saga.Step[string]{
		{Name: "a", Action: saga.Send("entry", func(id string) string { return id + "a" }), Timeout: time.Hour},
		{Name: "b", Action: saga.Send("entry", func(id string) string { return id + "b" }), Timeout: time.Hour, WithPrevious: true},
	}}
	shared := slices.Concat(opts, []subscribe.Option{subscribe.Group("g"), subscribe.SharedTx(8), subscribe.Concurrency(1)})
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
		harness.WithSubscriptions(def.Coordinator(shared...), saga.Participant("entry", gormstore.Handle(step), shared...)))
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
		for i := 0; i < sharedSagas && err == nil; i++ {
			_, err = def.Start(ctx, bus, tx, strconv.Itoa(i), strconv.Itoa(i))
		}
		return err
	}))
}

// wantSharedSagas checks that all steps but the skipped ones have one effect and one reply.
func wantSharedSagas(t *testing.T, store *gormstore.Store, skipped int) {
	t.Helper()
	count := func(from string) int { return harness.Int(t, store.DB(), "SELECT count(*) FROM "+from) }
	testwait.Eventually(t, "the sagas have ended", func() bool {
		return count("cap_sagas WHERE run IS NOT NULL AND due_micros IS NULL AND expires_at IS NOT NULL") >= sharedSagas-skipped &&
			count("cap_received WHERE status <> 2") == 0
	})
	want := 2*sharedSagas - skipped
	replies := slices.DeleteFunc(harness.Strings(t, store.DB(), "SELECT body FROM cap_published"), func(body string) bool {
		return !harness.Mentions([]string{body}, `"outcome":"succeeded"`)
	})
	if effects := count("entries"); effects != want || len(replies) != want {
		t.Errorf("%d effects and %d replies, want %d", effects, len(replies), want)
	}
	if waiting := count("cap_sagas WHERE due_micros > 0 AND expires_at IS NULL"); waiting != skipped {
		t.Errorf("%d sagas wait, want %d", waiting, skipped)
	}
}

func TestSharedSagaStepsSurviveARollback(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		for name, fail := range map[string]func(*gorm.DB) error{
			"error":     func(*gorm.DB) error { return harness.ErrRollback },
			"statement": func(tx *gorm.DB) error { return tx.Exec("ROLLBACK").Error },
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				store := smallLedger(t, kind)
				var calls atomic.Int64
				startSharedSagas(t, store, func(ctx context.Context, tx *gorm.DB, id string) error {
					if id == "3b" && calls.Add(1) == 1 {
						return fail(tx)
					}
					return book(ctx, tx, id)
				})
				wantSharedSagas(t, store, 0)
			})
		}
	})
}

func TestSavepointOfMiddlewareUndoesASharedSagaReply(t *testing.T) {
	t.Parallel()
	store := smallLedger(t, "postgres")
	undo := subscribe.TxSafe(func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
			if !harness.Mentions([]string{string(m.Body)}, `"5b"`) {
				return next.Handle(ctx, m)
			}
			return gormstore.Handle(func(ctx context.Context, tx *gorm.DB, m *cap.Message) error {
				return errors.Join(tx.SavePoint("s").Error, next.Handle(ctx, m), tx.RollbackTo("s").Error)
			})(ctx, m)
		})
	})
	startSharedSagas(t, store, book, subscribe.With(undo))
	wantSharedSagas(t, store, 1)
}

func TestMiddlewareSeesTheUpdatesOfSharedSagas(t *testing.T) {
	t.Parallel()
	store := smallLedger(t, "postgres")
	var replies, finished atomic.Int64
	count := gormstore.Handle(func(_ context.Context, tx *gorm.DB, _ *cap.Message) error {
		finished.Store(int64(harness.Int(t, tx, "SELECT count(*) FROM cap_sagas WHERE status = 'completed'")))
		return nil
	})
	startSharedSagas(t, store, book, subscribe.With(subscribe.TxSafe(func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
			if err := next.Handle(ctx, m); err != nil || m.Topic == "entry" || replies.Add(1) < 2*sharedSagas {
				return err
			}
			return count(ctx, m)
		})
	})))
	wantSharedSagas(t, store, 0)
	if finished.Load() != sharedSagas || replies.Load() != 2*sharedSagas {
		t.Errorf("middleware has seen %d finished sagas after %d replies", finished.Load(), replies.Load())
	}
}

func TestSharedSagaStepsShareStatements(t *testing.T) {
	t.Parallel()
	store := smallLedger(t, "postgres")
	harness.Must(t, errors.Join(store.Migrate(t.Context()), store.MigrateSagas(t.Context())))
	harness.Must(t, store.DB().Exec(`CREATE TABLE statements (name text);
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO statements VALUES (TG_TABLE_NAME); RETURN NULL; END';
		CREATE TRIGGER note AFTER UPDATE ON cap_sagas EXECUTE FUNCTION note();
		CREATE TRIGGER note AFTER INSERT ON cap_published EXECUTE FUNCTION note()`).Error)
	startSharedSagas(t, store, book)
	wantSharedSagas(t, store, 0)
	for table, unbuffered := range map[string]int{"cap_sagas": 2 * sharedSagas, "cap_published": 3 * sharedSagas} {
		if n := harness.Int(t, store.DB(), "SELECT count(*) FROM statements WHERE name = ?", table); n >= unbuffered {
			t.Errorf("%d statements have written to %s", n, table)
		}
	}
}

type countingSagaStore struct {
	*gormstore.Store

	updates atomic.Int64
}

func (s *countingSagaStore) UpdateSaga(ctx context.Context, tx storage.Tx, r storage.SagaRecord) error {
	s.updates.Add(1)
	return s.Store.UpdateSaga(ctx, tx, r)
}

func TestWrapperSeesEveryUpdateOfSharedSagas(t *testing.T) {
	t.Parallel()
	store := &countingSagaStore{Store: smallLedger(t, "postgres")}
	startSharedSagas(t, store, book)
	wantSharedSagas(t, store.Store, 0)
	if n := store.updates.Load(); n < 2*sharedSagas {
		t.Errorf("the wrapper has seen %d updates", n)
	}
}
