package repositories

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

// These tests concern a trigger that hides deadlocks and that no audit has found, and the transactions that begin without one.

// A failure is the last step of a handler's first call.
type failure func(context.Context, *site, *sql.Tx) error

func failures() map[string]failure {
	return map[string]failure{
		"an error": func(context.Context, *site, *sql.Tx) error { return errPlanned },
		"a snooze": func(context.Context, *site, *sql.Tx) error { return subscribe.Snooze(0) },
		"a panic":  func(context.Context, *site, *sql.Tx) error { panic(errPlanned) },
		"a publish": func(ctx context.Context, s *site, tx *sql.Tx) error {
			return s.bus.Publish(ctx, tx, "insert", 9)
		},
	}
}

// failAfterANewTriggersDeadlock runs a handler that inserts item 3 in each call, and in the first after a hidden deadlock.
// The second call fails with a duplicate if the first has committed.
func (s *site) failAfterANewTriggersDeadlock(last failure) {
	s.start()
	s.addHidingTriggers()
	var calls atomic.Int32
	handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ int) error {
		if calls.Add(1) > 1 {
			return insert(ctx, tx, 3)
		}
		if err := errors.Join(s.insertLosingDeadlock(ctx, tx), insert(ctx, tx, 3)); err != nil {
			return err
		}
		return last(ctx, s, tx)
	})
	s.handle("run", func(ctx context.Context) error { return handler(ctx, 0) })
}

func TestHandlerIsRepeatedWholeHoweverItEndsAfterANewTriggersDeadlock(t *testing.T) {
	t.Parallel()
	ends := failures()
	ends["a success"] = func(context.Context, *site, *sql.Tx) error { return nil }
	ends["a lost connection, as in a crash"] = func(ctx context.Context, _ *site, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "KILL CONNECTION_ID()")
		return err
	}
	for name, last := range ends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, s := range []*site{newSite(t, "own mariadb"), newOpaqueSite(t)} {
				s.failAfterANewTriggersDeadlock(last)
				s.expect(s.kind, "", 3)
			}
		})
	}
}

func TestInTxCommitsNothingAfterANewTriggersDeadlock(t *testing.T) {
	t.Parallel()
	for _, s := range []*site{newSite(t, "own mariadb"), newOpaqueSite(t)} {
		s.start()
		s.addHidingTriggers()
		for _, want := range []error{storage.ErrTxDone, context.Canceled} {
			ctx, cancel := context.WithCancel(t.Context())
			err := s.bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error {
				on := tx.(*gorm.DB).Statement.ConnPool
				harness.Must(t, s.insertLosingDeadlock(ctx, on))
				s.refused("a publish after the deadlock", s.bus.Publish(ctx, tx, "insert", 9), "the server has ended it")
				harness.Must(t, insert(ctx, on, 3))
				if errors.Is(want, context.Canceled) {
					cancel()
				}
				return ctx.Err()
			})
			cancel()
			if !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", s.kind, err, want)
			}
			s.expect(s.kind, "")
		}
	}
}

// The driver's status does not show a deadlock that was reported, so the publish runs in a second transaction.
func TestInTxSendsNoPhantomAfterAnIgnoredDeadlock(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		err := s.bus.InTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
			on := tx.(*gorm.DB).Statement.ConnPool
			harness.Must(s.T, insert(ctx, on, 1))
			const reported = "UPDATE stock SET n = n + 1 WHERE id = 2"
			s.refused("the update", s.runLosingDeadlock(ctx, on, reported, false), "1213")
			return s.bus.Publish(ctx, tx, "insert", 9)
		})
		if err == nil {
			s.Error("InTx has succeeded")
		}
		s.expect("InTx", "")
	})
}

// A saga's writes follow the outcomes of its replies in this way.
func TestNothingCommitsAfterADeadlockThatIsHiddenBehindTheOutcomes(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own mariadb")
	s.start()
	s.addHidingTriggers()
	tx, err := s.store.Begin(t.Context())
	harness.Must(t, err)
	defer func() { harness.Must(t, tx.Rollback()) }()
	member, err := s.store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Lease: harness.Never})
	harness.Must(t, err)
	harness.Must(t, s.store.SettleBatch(t.Context(), tx, member, nil))
	on := tx.Value().(*gorm.DB).Statement.ConnPool
	harness.Must(t, errors.Join(s.insertLosingDeadlock(t.Context(), on), insert(t.Context(), on, 3)))
	if err := tx.Commit(); !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("the commit: %v, want ErrTxDone", err)
	}
	s.expect("the commit", "")
	harness.Must(t, member.Leave(t.Context()))
}

func TestTrackerRepeatsNoWriteAfterAHiddenDeadlock(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		pool, err := s.store.DB().DB()
		harness.Must(s.T, err)
		for name, db := range map[string]*gorm.DB{
			"the plain pool":      s.store.DB(),
			"prepared statements": s.store.DB().Session(&gorm.Session{PrepareStmt: true}),
			"ContextDB":           s.gorm,
		} {
			tracker := gormtracker.New(db, gormtracker.Config{})
			harness.Must(s.T, tracker.Migrate(s.Context()))
			once := func(first func(context.Context, execer) error) error {
				return tracker.Once(s.Context(), name, func(ctx context.Context) error {
					tx, _ := gormtracker.TxFromContext(ctx)
					return errors.Join(first(ctx, tx.Statement.ConnPool), insert(ctx, tx.Statement.ConnPool, 3))
				})
			}
			if once(s.insertLosingDeadlock) == nil {
				s.Errorf("%s: Once has succeeded", name)
			}
			s.expect(name, "")
			harness.Must(s.T, once(func(ctx context.Context, on execer) error { return insert(ctx, on, 1) }))
			s.expect(name, "", 1, 3)
			s.wantAutocommit(name, pool, pool.Stats().Idle)
		}
	})
}
