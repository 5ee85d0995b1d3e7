package tx

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// wrapped is a pool of an application's own around another, as plugins for
// metrics and tracing make it; its transactions are wrapped, too.
type wrapped struct{ gorm.ConnPool }

func (w wrapped) BeginTx(ctx context.Context, opts *sql.TxOptions) (gorm.ConnPool, error) {
	tx, err := w.ConnPool.(gorm.TxBeginner).BeginTx(ctx, opts)
	return &wrappedTx{tx}, err
}

type wrappedTx struct{ *sql.Tx }

// plugged stands before a pool, or a transaction, in each statement and so in hooks,
// where a plugin such as gorm's own for sharding puts it. It has the methods of both.
type plugged struct{ gorm.ConnPool }

func (p plugged) BeginTx(context.Context, *sql.TxOptions) (gorm.ConnPool, error) { return p, nil }

func (plugged) Commit() error { return nil }

func (plugged) Rollback() error { return nil }

func plug(ctx context.Context, db *gorm.DB) *gorm.DB {
	db = db.Session(&gorm.Session{NewDB: true, Context: ctx})
	db.Statement.ConnPool = plugged{db.Statement.ConnPool}
	return db
}

// TestPublishFindsTheTransactionOfEveryGormHandle: whatever stands between a *gorm.DB and its
// transaction, the message is in that transaction; a *gorm.DB that is in none, or
// writes nothing, is an error and no message. The flavours of TestTransactions
// are more of the kind.
func TestPublishFindsTheTransactionOfEveryGormHandle(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		bus := harness.NewBus(t, s.store, nil)
		harness.Must(t, bus.Migrate(t.Context()))
		plain := s.openGORM(t, gorm.Config{})
		own, err := gorm.Open(s.gorm(wrapped{s.db}), &gorm.Config{})
		harness.Must(t, err)
		for name, begin := range map[string]func() *gorm.DB{
			"plain":             func() *gorm.DB { return plain.Begin() },
			"prepared":          func() *gorm.DB { return s.openGORM(t, gorm.Config{PrepareStmt: true}).Begin() },
			"prepared session":  func() *gorm.DB { return plain.Session(&gorm.Session{PrepareStmt: true}).Begin() },
			"prepared in it":    func() *gorm.DB { return plain.Begin().Session(&gorm.Session{PrepareStmt: true}) },
			"new session in it": func() *gorm.DB { return plain.Begin().Session(&gorm.Session{NewDB: true}) },
			"wrapped pool":      func() *gorm.DB { return own.Begin() },
			"debug, model":      func() *gorm.DB { return plain.Begin().Table("orders").Where("id = ?", "x") },
			"resolver":          func() *gorm.DB { return s.withReplica(t, s.openGORM(t, gorm.Config{})).Begin() },
		} {
			for _, commit := range []bool{false, true} {
				tx := begin()
				harness.Must(t, tx.Error)
				id := cap.NewID()
				harness.Must(t, bus.Publish(t.Context(), tx, "t", name, cap.WithID(id)))
				if n := published(t, s, name); n != 0 {
					t.Errorf("%s: %d rows are there before the end", name, n)
				}
				want := 0
				if commit {
					want = 1
					harness.Must(t, tx.Commit().Error)
				} else {
					harness.Must(t, tx.Rollback().Error)
				}
				if n := published(t, s, name); n != want {
					t.Errorf("%s: %d rows after commit=%t, want %d", name, n, commit, want)
				}
			}
		}
		outside := map[string]*gorm.DB{"no transaction": plain, "prepared, no transaction": plain.Session(&gorm.Session{PrepareStmt: true}), "wrapped, no transaction": own, "plugged, no transaction": plug(t.Context(), plain), "nil": nil, "empty": {}}
		for name, db := range outside {
			if err := bus.Publish(t.Context(), db, "t", name); err == nil || published(t, s, name) != 0 {
				t.Errorf("%s: %v", name, err)
			}
		}
		tx := plain.Begin()
		harness.Must(t, tx.Error)
		harness.Must(t, bus.Publish(t.Context(), plug(t.Context(), tx), "t", "plugged"))
		harness.Must(t, bus.Publish(t.Context(), plug(t.Context(), tx.Session(&gorm.Session{PrepareStmt: true})), "t", "plugged"))
		harness.Must(t, tx.Rollback().Error)
		if n := published(t, s, "plugged"); n != 0 {
			t.Errorf("a plugin in a transaction: %d rows after the rollback", n)
		}
		err = plain.Transaction(func(tx *gorm.DB) error {
			return bus.Publish(t.Context(), tx.Session(&gorm.Session{DryRun: true}), "t", "dry")
		})
		if !errors.Is(err, cap.ErrNoTx) || published(t, s, "dry") != 0 {
			t.Errorf("dry run: %v", err)
		}
	})
}

// published counts the committed messages with a body, as another connection
// sees them.
func published(t *testing.T, s *site, body string) int {
	t.Helper()
	return harness.Int(t, s.store.DB(), "SELECT count(*) FROM cap_published WHERE body = ?", []byte(`"`+body+`"`))
}

// TestReplicaIsNeverUsed by a store on a *gorm.DB with dbresolver: neither to
// find rows, which would not be there yet, nor to publish.
func TestReplicaIsNeverUsed(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		resolved := s.withReplica(t, s.openGORM(t, gorm.Config{}))
		store := gormstore.New(resolved, gormstore.Config{TablePrefix: "resolved_", AllowLoss: resolved.Name() == "sqlite"})
		t.Cleanup(func() { harness.Must(t, store.Close()) })
		s.store = store
		var handled harness.Journal
		s.start(t, memqueue.New(memqueue.Config{}), subscribe.To("order.placed", gormstore.Handle(
			func(ctx context.Context, tx *gorm.DB, o harness.Order) error {
				var n int
				if err := tx.Raw("SELECT count(*) FROM orders").Scan(&n).Error; err != nil {
					return err
				}
				return handled.Handle(ctx, o.ID)
			}), subscribe.Group("g")))
		begun := time.Now()
		harness.Must(t, resolved.Transaction(func(tx *gorm.DB) error {
			var n int
			if err := tx.Raw("SELECT count(*) FROM orders").Scan(&n).Error; err != nil {
				return err
			}
			return s.bus.Publish(t.Context(), tx, "order.placed", harness.Order{ID: "1"})
		}))
		s.wakeIfSlow(begun)
		handled.Wait(t, 1)
	})
}
