package shards

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// service is one instance on fresh schemas. Its handler inserts a row in the inbox transaction.
type service struct {
	*benchmark

	name    string
	sender  transport.Transport
	home    *gormstore.Store
	links   []*link
	handled atomic.Int64
	closers []func() error
}

type runner interface {
	Start(ctx context.Context) error
	Stop(ctx context.Context) error
}

// with runs a service during measure. A rate of 0 means no link.
func (b *benchmark) with(ctx context.Context, sharded bool, rate int, measure func(*service) error) (err error) {
	s := &service{benchmark: b, name: "s" + cap.NewID()[24:]}
	defer func() {
		for _, end := range slices.Backward(s.closers) {
			err = errors.Join(err, end())
		}
	}()
	bus, err := s.assemble(ctx, sharded, rate)
	if err != nil {
		return err
	}
	if err := bus.Start(ctx); err != nil {
		return err
	}
	return errors.Join(measure(s), bus.Stop(ctx))
}

func (s *service) assemble(ctx context.Context, sharded bool, rate int) (_ runner, err error) {
	tr := rabbitmq.New(rabbitmq.Config{URL: s.broker, Exchange: "bench"})
	s.sender, s.closers = tr.ForVersion(s.name), append(s.closers, s.deleteQueue, tr.Close)
	opts := cap.Options{
		Transport: tr, Version: s.name, DefaultGroupName: "orders", Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		Concurrency: workers,
		Subscriptions: []subscribe.Subscription{subscribe.To("order", gormstore.Handle(func(_ context.Context, tx *gorm.DB, m *cap.Message) error {
			defer s.handled.Add(1)
			return tx.Exec("INSERT INTO effects VALUES (?)", m.ID).Error
		}))},
	}
	if !sharded {
		if opts.Storage, err = s.open(ctx, "plain", rate); err != nil {
			return nil, err
		}
		return cap.New(opts)
	}
	if s.home, err = s.open(ctx, "home", 0); err != nil {
		return nil, err
	}
	opts.Storage = s.home
	if rate == 0 { // one server is the limit, so both variants get the same number of transactions
		opts.Concurrency /= shardCount
	}
	cfg := capshard.Config{Options: opts, Shards: map[string]storage.Storage{}}
	cfg.ShardOf = func(_ context.Context, m *cap.Message) (string, error) { return m.Headers["shard"], nil }
	for i := range shardCount {
		if cfg.Shards[strconv.Itoa(i)], err = s.open(ctx, strconv.Itoa(i), rate); err != nil {
			return nil, err
		}
	}
	return capshard.New(cfg)
}

func (s *service) open(ctx context.Context, suffix string, rate int) (*gormstore.Store, error) {
	address, err := url.Parse(s.dsn)
	if err != nil {
		return nil, errors.New("-postgres must be a URL")
	}
	if rate > 0 {
		listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		l := &link{Listener: listener, rate: rate}
		go l.serve(context.WithoutCancel(ctx), address.Host)
		address.Host, s.links, s.closers = l.Addr().String(), append(s.links, l), append(s.closers, l.Close)
	}
	schema := s.name + "_" + suffix
	address.RawQuery = strings.TrimPrefix(address.RawQuery+"&search_path="+schema, "&")
	store, err := postgres.Open(address.String(), postgres.Config{GORM: &gorm.Config{Logger: logger.Discard}})
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, store.Close, func() error { return store.DB().Exec("DROP SCHEMA " + schema + " CASCADE").Error })
	return store, store.DB().Exec("CREATE SCHEMA " + schema + "; CREATE TABLE effects (id text)").Error
}

// send spreads n messages of a size over the first shards.
func (s *service) send(ctx context.Context, n, size, shards int) error {
	body := []byte(strconv.Quote(strings.Repeat("x", size)))
	for n > 0 {
		batch := make([]*cap.Message, min(n, 500))
		for i := range batch {
			id := cap.NewID()
			batch[i] = &cap.Message{ID: id, Topic: "order", Body: body, Headers: map[string]string{
				transport.HeaderID: id, transport.HeaderTopic: "order", transport.HeaderSentTime: time.Now().UTC().Format(time.RFC3339), "shard": strconv.Itoa(i % shards),
			}}
		}
		if err := errors.Join(s.sender.Send(ctx, batch)...); err != nil {
			return err
		}
		n -= len(batch)
	}
	return nil
}

func (s *service) deleteQueue() error {
	conn, err := amqp091.Dial(s.broker)
	if err != nil {
		return err
	}
	ch, err := conn.Channel()
	if err != nil {
		return errors.Join(err, conn.Close())
	}
	_, err = ch.QueueDelete("orders."+s.name, false, false, false)
	return errors.Join(err, ch.ExchangeDelete("bench."+s.name, false, false), conn.Close())
}
