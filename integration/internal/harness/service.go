package harness

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Service is one instance of an application.
type Service struct {
	Store *gormstore.Store
	Bus   *cap.Bus
	Queue *memqueue.Queue
}

// StartInstance starts one more instance of a deployment.
type StartInstance func(change ...func(*cap.Options)) *Service

// EachDeployment is EachKind for instances that share a new database and a memqueue.
func EachDeployment(t *testing.T, test func(t *testing.T, open StartInstance)) {
	t.Helper()
	EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		dsn, q := NewDSN(t, kind), memqueue.New(memqueue.Config{})
		test(t, func(change ...func(*cap.Options)) *Service {
			store := OpenStore(t, kind, dsn, 4)
			return &Service{Store: store, Bus: StartBus(t, store, q, change...), Queue: q}
		})
	})
}

// Order is the body of an "order.placed" message.
type Order struct{ ID string }

// WithOrderTables creates the tables that PlaceOrder and RecordEffects write to.
func WithOrderTables(tb testing.TB, store *gormstore.Store) *gormstore.Store {
	tb.Helper()
	Must(tb, store.DB().Exec("CREATE TABLE orders (id varchar(80) PRIMARY KEY)").Error)
	Must(tb, store.DB().Exec("CREATE TABLE effects (id varchar(80))").Error)
	return store
}

// Write inserts an order and publishes its message, both in tx.
func (s *Service) Write(ctx context.Context, tx *gorm.DB, id string) error {
	if err := tx.Exec("INSERT INTO orders (id) VALUES (?)", id).Error; err != nil {
		return err
	}
	return s.Bus.Publish(ctx, tx, "order.placed", Order{ID: id})
}

// Place runs Write in a transaction, which is rolled back if fail is not nil.
func (s *Service) Place(ctx context.Context, id string, fail error) error {
	return s.Store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error { return cmp.Or(s.Write(ctx, tx, id), fail) })
}

// PlaceOrder commits an order with its message.
func PlaceOrder(ctx context.Context, bus *cap.Bus, store *gormstore.Store, id string) error {
	return (&Service{Store: store, Bus: bus}).Place(ctx, id, nil)
}

// RecordEffects returns a subscription that inserts each order into effects, in the
// inbox transaction.
func RecordEffects() subscribe.Subscription {
	return subscribe.To("order.placed", gormstore.Handle(func(_ context.Context, tx *gorm.DB, o Order) error {
		return tx.Exec(`INSERT INTO effects (id) VALUES (?)`, o.ID).Error
	}), subscribe.Group("effects"))
}

// VerifyEffects checks that every order has exactly one effect, and that there are no others.
func VerifyEffects(tb testing.TB, db *gorm.DB) {
	tb.Helper()
	SameElements(tb, Strings(tb, db, "SELECT id FROM effects"), Strings(tb, db, "SELECT id FROM orders"))
}

// shopSchema has no unique keys on the handlers' tables, so that duplicates show.
const shopSchema = `
CREATE TABLE IF NOT EXISTS orders  (id TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS effects (id TEXT);
CREATE TABLE IF NOT EXISTS handled (id TEXT);
CREATE TABLE IF NOT EXISTS retried (id TEXT);
CREATE TABLE IF NOT EXISTS chained (id TEXT);
`

// SQLiteAudit creates triggers that record in left_final each change to a terminal
// state.
const SQLiteAudit = `
CREATE TABLE IF NOT EXISTS left_final (box TEXT, id BLOB);
CREATE TRIGGER IF NOT EXISTS audit_published AFTER UPDATE ON cap_published
	WHEN OLD.expires_at IS NOT NULL AND (NEW.expires_at IS NOT OLD.expires_at OR NEW.status <> OLD.status OR NEW.retries <> OLD.retries)
	BEGIN INSERT INTO left_final VALUES ('published', OLD.id); END;
CREATE TRIGGER IF NOT EXISTS audit_received AFTER UPDATE ON cap_received
	WHEN OLD.expires_at IS NOT NULL AND (NEW.expires_at IS NOT OLD.expires_at OR NEW.status <> OLD.status OR NEW.retries <> OLD.retries)
	BEGIN INSERT INTO left_final VALUES ('received', OLD.id); END;
`

// NewShop builds a shop on a SQLite file, without starting it. VerifyShop checks its work.
func NewShop(ctx context.Context, path string, change ...func(*cap.Options)) (*Service, error) {
	store, err := Open("sqlite", path, 0)
	if err != nil {
		return nil, err
	}
	s := &Service{Store: store, Queue: memqueue.New(memqueue.Config{})}
	s.Bus, err = cap.New(Options(store, s.Queue, slices.Insert(change, 0, WithSubscriptions(s.subscriptions()...))...))
	if err := errors.Join(err, s.createTables(ctx)); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return s, nil
}

// StartShop starts a NewShop, and stops it when the test ends.
func StartShop(tb testing.TB, path string, change ...func(*cap.Options)) *Service {
	tb.Helper()
	s, err := NewShop(tb.Context(), path, change...)
	Must(tb, err)
	tb.Cleanup(func() { Must(tb, s.Store.Close()) })
	Start(tb, s.Bus)
	return s
}

func (s *Service) createTables(ctx context.Context) error {
	if err := s.Store.Migrate(ctx); err != nil {
		return err
	}
	return s.Store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error { return tx.Exec(shopSchema + SQLiteAudit).Error })
}

func (s *Service) subscriptions() []subscribe.Subscription {
	return []subscribe.Subscription{
		// Exactly once: the effect and a follow-up message commit with the inbox row.
		subscribe.To("order.placed", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, o Order) error {
			if err := tx.Exec("INSERT INTO effects VALUES (?)", o.ID).Error; err != nil {
				return err
			}
			return cap.Publish(ctx, nil, "order.charged", o)
		}), subscribe.Group("effects")),
		subscribe.To("order.charged", gormstore.Handle(func(_ context.Context, tx *gorm.DB, o Order) error {
			return tx.Exec("INSERT INTO chained VALUES (?)", o.ID).Error
		}), subscribe.Group("effects")),
		// At least once.
		subscribe.To("order.*", func(ctx context.Context, o Order) error {
			if info, _ := cap.InfoFromContext(ctx); info.Message.Topic != "order.placed" {
				return nil
			}
			return s.Store.DB().WithContext(ctx).Exec("INSERT INTO handled VALUES (?)", o.ID).Error
		}, subscribe.Group("handled")),
		// Fails twice, after a write that must be rolled back.
		subscribe.To("order.placed", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, o Order) error {
			if err := tx.Exec("INSERT INTO retried VALUES (?)", o.ID).Error; err != nil {
				return err
			}
			if info, _ := cap.InfoFromContext(ctx); info.Attempt < 3 {
				return errors.New("not yet")
			}
			return nil
		}), subscribe.Group("retried")),
	}
}

// VerifyShop checks an idle shop for lost, phantom and repeated messages, and for
// miscounted attempts.
func VerifyShop(tb testing.TB, db *gorm.DB) {
	tb.Helper()
	none := func(what, query string) {
		tb.Helper()
		if bad := Strings(tb, db, query+" LIMIT 10"); len(bad) > 0 {
			tb.Errorf("%s: %q", what, bad)
		}
	}
	for _, table := range []string{"effects", "chained", "handled", "retried"} {
		none("committed and never seen in "+table, "SELECT id FROM orders WHERE id NOT IN (SELECT id FROM "+table+")")
		none("seen in "+table+" though rolled back", "SELECT id FROM "+table+" WHERE id NOT IN (SELECT id FROM orders)")
	}
	for _, table := range []string{"effects", "chained", "retried"} {
		none("more than one effect in "+table, "SELECT id FROM "+table+" GROUP BY id HAVING count(*) > 1")
	}
	none("a final state was left", "SELECT box||' '||hex(id) FROM left_final")
	none("message failed permanently", "SELECT name||' '||last_error FROM cap_published WHERE status <> 2")
	none("handling failed permanently", "SELECT name||' '||group_name||' '||last_error FROM cap_received WHERE status <> 2")
	none("attempts counted wrongly", "SELECT name||' '||retries FROM cap_published WHERE retries <> 0")
	// With a short lease, a machine that stalls inside a handler causes a failed attempt.
	none("attempts counted wrongly", "SELECT name||' '||group_name||' '||retries||' '||last_error FROM cap_received WHERE retries <> CASE group_name WHEN 'retried' THEN 2 ELSE 0 END AND last_error NOT LIKE '%held the inbox transaction%'")
	none("orders without a published row", "SELECT id FROM orders WHERE id NOT IN (SELECT json_extract(CAST(body AS TEXT),'$.ID') FROM cap_published)")
	none("published rows without an order", "SELECT json_extract(CAST(body AS TEXT),'$.ID') FROM cap_published WHERE json_extract(CAST(body AS TEXT),'$.ID') NOT IN (SELECT id FROM orders)")
}
