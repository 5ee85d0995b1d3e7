package drain

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// inboxBacklog is a queue in memory, whose messages pass through the inbox to a handler that inserts a row.
type inboxBacklog struct {
	messages int
	keys     int // 0 for a subscription without order
}

// drain returns messages a second.
func (b inboxBacklog) drain(ctx context.Context, dsn string) (rate float64, err error) {
	store, err := postgres.Open(dsn, postgres.Config{})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, store.MigrateDown(context.WithoutCancel(ctx), 0), store.Close()) }()
	if err := store.DB().WithContext(ctx).Exec("DROP TABLE IF EXISTS effects; CREATE TABLE effects (n int PRIMARY KEY)").Error; err != nil {
		return 0, err
	}
	queue := memqueue.New(memqueue.Config{})
	done := make(chan struct{})
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: queue, Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{b.subscription(done)},
	})
	if err != nil {
		return 0, err
	}
	if err := bus.Start(ctx); err != nil {
		return 0, err
	}
	begun := time.Now()
	for n := range b.messages {
		queue.Inject(b.message(n))
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
	rate = float64(b.messages) / time.Since(begun).Seconds()
	return rate, errors.Join(ctx.Err(), bus.Stop(context.WithoutCancel(ctx)))
}

// subscription closes done when it has handled all messages.
func (b inboxBacklog) subscription(done chan<- struct{}) subscribe.Subscription {
	opts := []subscribe.Option{subscribe.Concurrency(8)}
	if b.keys > 0 {
		opts = append(opts, subscribe.Ordered())
	}
	var handled atomic.Int64
	return subscribe.To("drain", gormstore.Handle(func(_ context.Context, tx *gorm.DB, n int) error {
		err := tx.Exec("INSERT INTO effects VALUES (?)", n).Error
		if err == nil && handled.Add(1) == int64(b.messages) {
			close(done)
		}
		return err
	}), opts...)
}

func (b inboxBacklog) message(n int) *transport.Message {
	id := strconv.Itoa(n)
	m := &transport.Message{ID: id, Topic: "drain", Body: []byte(id), Headers: map[string]string{}}
	if b.keys > 0 {
		m.Headers[transport.HeaderKey] = strconv.Itoa(n % b.keys)
	}
	return m
}
