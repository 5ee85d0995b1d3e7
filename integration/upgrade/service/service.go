// Package service is the application of the upgrade tests. It is compiled against each
// release and the working tree, so it may use only the public API of 0.1.0. Package
// format2 adds what 0.2.0 introduced.
package service

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// ConfigVariable is the environment variable that holds a Config as JSON.
const ConfigVariable = "GOCAP_UPGRADE_SERVICE"

// Config configures an instance.
type Config struct {
	Instance string // recorded with each effect
	Database string // sqlite, postgres or mariadb
	DSN      string
	Broker   Broker
	Groups   []string      // the groups whose subscriptions the instance has
	Slow     time.Duration // added to each handler run
	Hold     bool          // the ordered group holds keys, which only the working tree can
	Faulty   bool          // events fail as their names say, see faults.go
}

// Command is a request on standard input. Each gets a Reply on standard output.
type Command struct {
	Op     string // migrate, start, stop, pause, publish, list, requeue, or one of the Extension
	Events []Event
}

// Reply is the result of a Command.
type Reply struct {
	Error string
	Rows  []*operator.Message
	State json.RawMessage // from the Extension
}

// Event is the body of a message. One with a key goes to an ordered group.
type Event struct {
	Name  string
	Key   string
	Delay time.Duration
	Text  string
}

// Effect is written by each successful handler run, in its inbox transaction.
type Effect struct {
	ID       int64
	Name     string
	Instance string
	First    bool   // the tracker had not seen the name
	Sum      string // of the event's Text
}

// Sum returns the checksum for an Effect.
func Sum(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// Extension adds the features of a later release.
type Extension interface {
	// OpenTransport returns nil for a broker that it does not know.
	OpenTransport(b Broker) Transport
	// Subscriptions returns the subscriptions of each group.
	Subscriptions(c Config) map[string][]subscribe.Subscription
	Execute(ctx context.Context, bus *cap.Bus, c Command, reply *Reply) error
}

// OpenStore opens the storage of an instance.
func (c Config) OpenStore() (*gormstore.Store, error) {
	quiet := &gorm.Config{Logger: logger.Discard}
	switch c.Database {
	case "sqlite":
		return sqlite.Open(c.DSN, sqlite.Config{Synchronous: "NORMAL", BusyTimeout: 30 * time.Second, GORM: quiet})
	case "postgres":
		return postgres.Open(c.DSN, postgres.Config{MaxConns: 10, GORM: quiet})
	default:
		return mysql.Open(c.DSN, mysql.Config{MaxConns: 10, GORM: quiet})
	}
}

type service struct {
	Config

	store   *gormstore.Store
	tracker *gormtracker.Tracker
	bus     *cap.Bus
	ext     Extension
}

// Run serves commands until standard input is closed. ext may be nil. hold is the
// option for Config.Hold.
func Run(ctx context.Context, ext Extension, hold ...subscribe.Option) (err error) {
	s := service{ext: ext}
	if err := json.Unmarshal([]byte(os.Getenv(ConfigVariable)), &s.Config); err != nil {
		return err
	}
	if s.store, err = s.OpenStore(); err != nil {
		return err
	}
	tr := s.Broker.open()
	if !s.Hold {
		hold = nil
	}
	groups := map[string][]subscribe.Subscription{
		"plain": {subscribe.To("plain.*", s.handle, subscribe.Group("plain"))},
		"keyed": {subscribe.To("keyed", s.handle, append(hold, subscribe.Group("keyed"), subscribe.Ordered())...)},
	}
	if ext != nil {
		maps.Copy(groups, ext.Subscriptions(s.Config))
		if tr == nil {
			tr = ext.OpenTransport(s.Broker)
		}
	}
	if tr == nil {
		return errors.Join(fmt.Errorf("unknown broker %q", s.Broker.Kind), s.store.Close())
	}
	defer func() { err = errors.Join(err, tr.Close(), s.store.Close()) }()
	s.tracker = gormtracker.New(s.store.DB(), gormtracker.Config{Tx: cap.TxFromContext})
	opts := cap.Options{
		Storage: s.store, Transport: tr, Version: s.Broker.Version, FallbackWindow: Lease, PollInterval: poll, Concurrency: 3,
		ImmediateRetries: -1, FailedRetryInterval: time.Second, FailedRetryCount: 1000,
	}
	for _, group := range s.Groups {
		opts.Subscriptions = append(opts.Subscriptions, groups[group]...)
	}
	if s.Faulty {
		opts.Transport = faultyQueue{tr, tr.(transport.Declarer)}
	}
	if s.bus, err = cap.New(opts); err != nil {
		return err
	}
	return s.serve(ctx)
}

func (s *service) serve(ctx context.Context) error {
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		var c Command
		if err := in.Decode(&c); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		var reply Reply
		if err := s.execute(ctx, c, &reply); err != nil {
			reply.Error = err.Error()
		}
		if err := out.Encode(reply); err != nil {
			return err
		}
	}
}

func (s *service) execute(ctx context.Context, c Command, reply *Reply) (err error) {
	switch c.Op {
	case "migrate":
		return errors.Join(s.bus.Migrate(ctx), s.tracker.Migrate(ctx))
	case "start":
		return s.start(ctx)
	case "stop":
		return s.bus.Stop(ctx)
	case "pause":
		return s.bus.Pause("plain")
	case "publish":
		return s.bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error { return s.publish(ctx, tx, c.Events) })
	case "requeue": // the name of the event is the id of an inbox row
		op, err := s.bus.Operator()
		if err == nil {
			_, err = op.Requeue(ctx, operator.Received, c.Events[0].Name)
		}
		return err
	case "list":
		reply.Rows, err = s.list(ctx)
		return err
	}
	if s.ext != nil {
		return s.ext.Execute(ctx, s.bus, c, reply)
	}
	return fmt.Errorf("unknown command %q", c.Op)
}

// start retries a start that has outlasted the short lease, as it may on a busy machine.
func (s *service) start(ctx context.Context) error {
	for {
		began := time.Now()
		if err := s.bus.Start(ctx); err == nil || time.Since(began) < time.Second {
			return err
		}
	}
}

func (s *service) publish(ctx context.Context, tx cap.Tx, events []Event) error {
	for _, e := range events {
		topic, opts := "plain.event", []cap.PublishOption{cap.WithHeader("name", e.Name)}
		if e.Key != "" {
			topic, opts = "keyed", append(opts, cap.WithKey(e.Key))
		}
		if e.Delay > 0 {
			opts = append(opts, cap.WithDelay(e.Delay))
		}
		if err := s.bus.Publish(ctx, tx, topic, e, opts...); err != nil {
			return err
		}
	}
	return nil
}

// list returns the outbox and the inbox.
func (s *service) list(ctx context.Context) ([]*operator.Message, error) {
	op, err := s.bus.Operator()
	if err != nil {
		return nil, err
	}
	var rows []*operator.Message
	for _, box := range []operator.Box{operator.Published, operator.Received} {
		page, err := op.List(ctx, operator.Filter{Box: box}, operator.Page{Content: true, Oldest: true})
		if err != nil {
			return nil, err
		}
		rows = append(rows, page.Messages...)
	}
	return rows, nil
}

func (s *service) handle(ctx context.Context, e Event) error {
	time.Sleep(s.Slow)
	if s.Faulty {
		if err := handlerFault(ctx, e); err != nil {
			return err
		}
	}
	return gormstore.Handle(func(ctx context.Context, tx *gorm.DB, e Event) error {
		effect := Effect{Name: e.Name, Instance: s.Instance, Sum: Sum(e.Text)}
		if err := s.tracker.Once(ctx, e.Name, func(context.Context) error { effect.First = true; return nil }); err != nil {
			return err
		}
		return tx.Create(&effect).Error
	})(ctx, e)
}
