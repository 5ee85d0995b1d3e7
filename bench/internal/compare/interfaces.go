package compare

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

const onOwnPostgresPool = "postgres own pool"

// interfaces runs the README's two writes through each way in which a program gets a transaction.
func interfaces(o options) (rows []scenario) {
	const n = 2000
	for _, storage := range []string{"postgres", onOwnPostgresPool, onMariaDB, onMariaDBOwnPool, onOwnPool} {
		rows = append(rows, scenario{
			stage: "interfaces, 2 ms round trip", storage: storage, transport: "rabbitmq " + o.queue, baseline: "ContextDB",
			variants: withRoundTrips([]variant{
				{"ContextDB", n, handledBy(onContextDB)},
				{"Handle", n, handledBy(withHandle)},
				{"Handle, PrepareStmt", n, handledBy(withPreparedHandle)},
				{"SQLHandle", n, handledBy(withSQLHandle)},
				{"batch of 20", n, handledBy(inBatches)},
				{"JoinTx", n, requestedBy(inJoinTx)},
				{"request", n, requestedBy(inOwnTransaction)},
			}),
		})
	}
	return rows
}

// booker numbers the bookings of one run.
type booker struct {
	*site

	store *gormstore.Store
	watch *stopwatch
	last  atomic.Int64
}

func (s *site) newBooker(ctx context.Context) (*booker, error) {
	b := &booker{site: s, watch: newStopwatch()}
	var err error
	if s.sc.storage == onOwnPostgresPool {
		b.store, err = s.ownPostgresStore(ctx, false)
	} else {
		b.store, err = s.serviceStore(ctx, roundTrip, false)
	}
	return b, err
}

func (b *booker) next() int64 {
	b.watch.start()
	return b.last.Add(1)
}

func onContextDB(b *booker) subscribe.Subscription {
	db := b.store.ContextDB()
	return subscribe.To(topic, func(ctx context.Context, _ json.RawMessage) error { return b.book(ctx, db, b.next()) })
}

func withHandle(b *booker) subscribe.Subscription {
	return subscribe.To(topic, gormstore.Handle(func(ctx context.Context, tx *gorm.DB, _ json.RawMessage) error { return b.book(ctx, tx, b.next()) }))
}

func withPreparedHandle(b *booker) subscribe.Subscription {
	b.store = gormstore.New(b.store.DB().Session(&gorm.Session{PrepareStmt: true}), gormstore.Config{})
	b.later(func(context.Context) error { return b.store.Close() })
	return withHandle(b)
}

func withSQLHandle(b *booker) subscribe.Subscription {
	update := "UPDATE accounts SET cents = cents + 1 WHERE id = ?"
	insert := "INSERT INTO bookings (account_id) VALUES (?)"
	if !b.usesMySQLDriver() {
		update = strings.Replace(update, "?", "$1", 1)
		insert = strings.Replace(insert, "?", "$1", 1)
	}
	return subscribe.To(topic, gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ json.RawMessage) error {
		id := b.next() % serviceAccounts
		_, err := tx.ExecContext(ctx, update, id)
		if err == nil {
			_, err = tx.ExecContext(ctx, insert, id)
		}
		return err
	}))
}

// inBatches takes consecutive accounts for each batch, so that batches do not wait for each other.
func inBatches(b *booker) subscribe.Subscription {
	const size = 20
	return subscribe.ToBatch(topic, gormstore.Handle(func(ctx context.Context, tx *gorm.DB, msgs []json.RawMessage) error {
		b.watch.start()
		first := b.last.Add(size) - size
		for i := range msgs {
			if err := b.book(ctx, tx, first+int64(i)); err != nil {
				return err
			}
		}
		return nil
	}), subscribe.Batch(size, 10*time.Millisecond))
}

// handledBy drains a backlog with a subscription.
func handledBy(subscription func(*booker) subscribe.Subscription) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		b, err := s.newBooker(ctx)
		if err != nil {
			return nil, err
		}
		sub := subscription(b)
		return s.drainBookings(b.store, b.store.DB(), b.watch, sub), s.fillServiceQueue(ctx, false)
	}
}

// A request books, and publishes in the same transaction.
type request func(ctx context.Context, b *booker, db *gorm.DB, bus *cap.Bus) error

func inJoinTx(ctx context.Context, b *booker, db *gorm.DB, bus *cap.Bus) error {
	return bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
		return errors.Join(b.book(ctx, db, b.next()), bus.Publish(ctx, nil, topic, 1))
	})
}

func inOwnTransaction(ctx context.Context, b *booker, db *gorm.DB, bus *cap.Bus) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		return errors.Join(b.book(ctx, tx, b.next()), bus.Publish(ctx, tx, topic, 1))
	})
}

// requestedBy makes requests on ContextDB, beside a bus that is not started.
func requestedBy(run request) setup {
	const clients = 16
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		b, err := s.newBooker(ctx)
		if err != nil {
			return nil, err
		}
		db := b.store.ContextDB()
		bus, err := cap.New(cap.Options{Storage: b.store})
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error {
				var requests errgroup.Group
				requests.SetLimit(clients)
				for range s.messages {
					requests.Go(func() error { return run(ctx, b, db, bus) })
				}
				return requests.Wait()
			})
			return m, errors.Join(err, s.allBooked(ctx, db))
		}, err
	}
}
