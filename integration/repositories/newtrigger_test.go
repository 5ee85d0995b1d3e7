package repositories

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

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
		s.refused("the insert", s.insertLosingDeadlock(ctx, tx), "deadlock")
		s.refused("the next write", insert(ctx, tx, 3), "deadlock")
		return last(ctx, s, tx)
	})
	s.handle("run", func(ctx context.Context) error { return handler(ctx, 0) })
}

func TestHandlerIsRepeatedWholeHoweverItEndsAfterANewTriggersDeadlock(t *testing.T) {
	t.Parallel()
	ends := failures()
	ends["a success"] = func(context.Context, *site, *sql.Tx) error { return nil }
	for name, last := range ends {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, s := range append(wrappedSites(t), newSite(t, "own mariadb"), newOpaqueSite(t)) {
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
				s.refused("the insert", s.insertLosingDeadlock(ctx, on), "deadlock")
				s.refused("a publish after the deadlock", s.bus.Publish(ctx, tx, "insert", 9), "deadlock")
				s.refused("a write after it", insert(ctx, on, 3), "deadlock")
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

// The driver's status does not show a deadlock that was reported.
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
	harness.Stop(t, s.bus)
	s.bus = harness.NewBus(t, s.store, nil)
	ctx := t.Context()
	harness.Must(t, s.gorm.Exec("CREATE TRIGGER reserves_last AFTER UPDATE ON cap_received FOR EACH ROW DO reserve()").Error)
	member, err := s.store.Join(ctx, storage.Instance{Box: storage.Inbox, Lease: harness.Never})
	harness.Must(t, err)
	row := &storage.Record{ID: storage.ID{1}, MessageID: "1", Topic: "run", Group: "g", Subscriber: "run"}
	_, err = member.Accept(ctx, row)
	harness.Must(t, err)
	tx, err := s.store.Begin(ctx)
	harness.Must(t, err)
	err = s.losingDeadlock(ctx, poolOf(tx.Value()), func() error {
		return tx.Settle(ctx, member, storage.Outcome{ID: row.ID, Kind: storage.Succeed, After: time.Hour})
	})
	if !errors.Is(err, storage.ErrConflict) {
		t.Errorf("the outcome: %v, want a conflict", err)
	}
	s.refused("a publish", s.bus.Publish(ctx, tx.Value(), "insert", 9), "deadlock")
	s.refused("the commit", tx.Commit(), "deadlock")
	if n := harness.Int(t, s.gorm, "SELECT (SELECT count(*) FROM cap_published) + (SELECT count(*) FROM cap_received WHERE status = ?)", int(storage.Succeeded)); n != 0 {
		t.Errorf("%d rows are committed", n)
	}
	harness.Must(t, member.Leave(ctx))
}

func TestTrackerRepeatsNoWriteAfterAHiddenDeadlock(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		for name, db := range map[string]*gorm.DB{
			"the plain pool":      s.store.DB(),
			"prepared statements": s.store.DB().Session(&gorm.Session{PrepareStmt: true}),
			"ContextDB":           s.gorm,
			"a wrapper":           s.behindWrapper().store.DB(),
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
		}
	})
}
