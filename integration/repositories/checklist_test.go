package repositories

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
)

// These tests cover the checklist of docs/repositories.md: code that is right on the plain pool, but wrong
// inside a handler's transaction.

// shop has products with a number of sales, and orders with two parcels each. Order n has the parcels 2n-1 and 2n.
type shop struct {
	*site

	mu sync.Mutex
}

func newShop(s *site, orders int) *shop {
	exec := func(query string, args ...any) { harness.Must(s.T, s.gorm.Exec(query, args...).Error) }
	exec("CREATE TABLE products (id integer PRIMARY KEY, sold integer)")
	exec("CREATE TABLE orders (id integer PRIMARY KEY, complete integer)")
	exec("CREATE TABLE parcels (id integer PRIMARY KEY, order_id integer, delivered integer)")
	exec("INSERT INTO products VALUES (1, 0)")
	for _, n := range upTo(orders) {
		exec("INSERT INTO orders VALUES (?, 0)", n)
		exec("INSERT INTO parcels VALUES (?, ?, 0), (?, ?, 0)", 2*n-1, n, 2*n, n)
	}
	return &shop{site: s}
}

func (s *shop) sell(ctx context.Context, read string, afterRead func()) error {
	db := s.gorm.WithContext(ctx)
	var sold int
	if err := db.Raw(read).Scan(&sold).Error; err != nil {
		return err
	}
	afterRead()
	return db.Exec("UPDATE products SET sold = ? WHERE id = 1", sold+1).Error
}

func (s *shop) sellUnderMutex(ctx context.Context, afterRead func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sell(ctx, "SELECT sold FROM products WHERE id = 1", afterRead)
}

func orderOf(parcel int) int { return (parcel + 1) / 2 }

func (s *shop) deliver(ctx context.Context, parcel int) error {
	db := s.gorm.WithContext(ctx)
	var open int
	err := errors.Join(
		db.Exec("UPDATE parcels SET delivered = 1 WHERE id = ?", parcel).Error,
		db.Raw("SELECT count(*) FROM parcels WHERE order_id = ? AND delivered = 0", orderOf(parcel)).Scan(&open).Error)
	if err != nil || open > 0 {
		return err
	}
	return db.Exec("UPDATE orders SET complete = 1 WHERE id = ?", orderOf(parcel)).Error
}

func (s *shop) want(sales, orders int) {
	s.Helper()
	sold := harness.Int(s.T, s.gorm, "SELECT sold FROM products")
	complete := harness.Int(s.T, s.gorm, "SELECT count(*) FROM orders WHERE complete = 1")
	if sold != sales || complete != orders {
		s.Errorf("%d sales and %d complete orders, want %d and %d", sold, complete, sales, orders)
	}
}

func TestOverlappingHandlersMissEachOthersWrites(t *testing.T) {
	t.Parallel()
	eachSite(t, func(site *site) {
		s := newShop(site, 1)
		var reads, deliveries sync.WaitGroup // no handler commits before the other one has read
		reads.Add(2)
		deliveries.Add(2)
		s.start(
			harness.Subscribe("sold", func(ctx context.Context, _ int) error {
				defer reads.Wait()
				return s.sellUnderMutex(ctx, reads.Done)
			}, subscribe.Concurrency(2)),
			harness.Subscribe("delivered", func(ctx context.Context, parcel int) error {
				defer deliveries.Wait()
				defer deliveries.Done()
				return s.deliver(ctx, parcel)
			}, subscribe.Concurrency(2)))
		for _, topic := range []string{"sold", "delivered"} {
			s.publish("", topic, 1, 2)
			s.expect(topic, "")
		}
		s.want(1, 0)
	}, "postgres", "mariadb")
}

func TestRowLocksCorrectOverlappingHandlers(t *testing.T) {
	t.Parallel()
	eachSite(t, func(site *site) {
		s := newShop(site, 50)
		s.start(
			harness.Subscribe("sold", func(ctx context.Context, _ int) error {
				return s.sell(ctx, "SELECT sold FROM products WHERE id = 1 FOR UPDATE", func() {})
			}, subscribe.Concurrency(8)),
			harness.Subscribe("delivered", func(ctx context.Context, parcel int) error {
				if err := s.gorm.WithContext(ctx).Exec("SELECT id FROM orders WHERE id = ? FOR UPDATE", orderOf(parcel)).Error; err != nil {
					return err
				}
				return s.deliver(ctx, parcel)
			}, subscribe.Concurrency(8)))
		for _, topic := range []string{"sold", "delivered"} {
			s.publish("", topic, upTo(100)...)
			s.expect(topic, "")
		}
		s.want(100, 50)
	}, "postgres", "mariadb")
}

func TestDisturbDoesNotMakeTransactionsOverlap(t *testing.T) {
	t.Parallel()
	captest.Disturb(t, func(t *testing.T) { //nolint:thelper // it is the test
		s := newShop(newSite(t, "sqlite"), 1)
		bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = s.store },
			subscribe.To("delivered", func(ctx context.Context, parcel int) error {
				if err := s.deliver(ctx, parcel); err != nil {
					return err
				}
				return s.sellUnderMutex(ctx, func() {})
			}))
		for _, parcel := range upTo(2) {
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "delivered", parcel))
		}
		captest.Drain(t, bus)
		s.want(2, 1)
	})
}
