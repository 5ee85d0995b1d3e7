// Package service is the application of the upgrade tests. It is compiled against each
// release and the working tree, so it may use only the public API of 0.1.0. The packages
// from format2 on add what later releases introduced. A release compiles them all with the
// language version of its own go.mod, which is Go 1.26 up to 0.12.0.
package service

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"reflect"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// ConfigVariable is the environment variable that holds a Config as JSON.
const ConfigVariable = "GOCAP_UPGRADE_SERVICE"

// Config configures an instance.
type Config struct {
	Instance string // recorded with each effect
	Database string // sqlite, postgres, mariadb or mongodb
	DSN      string
	Broker   Broker
	Groups   []string      // the groups whose subscriptions the instance has
	Slow     time.Duration // added to each handler run
	Faulty   bool          // events fail as their names say, see faults.go
	Lease    time.Duration // replaces the bus's short Lease, for a test in which none may expire

	WithoutOrderOption bool // in the keyed group
	SoundBroker        bool // Faulty affects only the handlers

	// These need format 3.
	Hold    bool // the ordered group holds keys
	Gated   bool // the plain group's handlers wait for the command "open gate"
	PerHour int  // the plain group's RateLimit
	AtOnce  int  // the plain group's GlobalConcurrency

	// These need format 4.
	Timers         bool
	Scheduled      bool // the instance declares a daily schedule
	TenantHeader   string
	KeepOnlyIDsFor time.Duration

	// This needs format 5.
	Encryption string // the mode

	// This needs format 6.
	Order          string // the keyed group's shared order, if any
	WithoutRelated bool   // that order lacks its second handler

	// These need format 7.
	Records   bool   // the plain group's effects describe the broker's record
	ShipTopic string // of a second subscription of the plain group, if any
	Flaky     bool   // every fourth call of the keyed group fails

	// This needs format 8.
	LatestOnly bool // in the keyed group

	// This needs format 10.
	Unreliable bool // the command "lose broker" stops sending

	// These need format 12.
	DefaultGroup    string // Options.DefaultGroupName
	DeleteSucceeded bool   // SucceedMessageExpiredAfter is negative
}

// Command is a request on standard input. Each gets a Reply on standard output.
type Command struct {
	Op     string // migrate, start, stop, pause, publish, list, requeue, or one of the Features
	Events []Event
	Args   []string
}

// Reply is the result of a Command.
type Reply struct {
	Error string
	Rows  []*operator.Message
	State json.RawMessage // from the Features
}

// Event is the body of a message. One with a key goes to an ordered group.
type Event struct {
	Name    string
	Key     string
	Delay   time.Duration
	Text    string
	Headers map[string]string `json:",omitempty"`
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

// Features is the part of the service that grows with the stored format. Each implementation
// embeds that of the format before it.
type Features interface {
	OpenDatabase(c Config) (Database, error)
	// OpenTransport returns nil for a broker that it does not know.
	OpenTransport(b Broker) Transport
	// Subscriptions returns the subscriptions of each group.
	Subscriptions(c Config, db Database) map[string][]subscribe.Subscription
	// Configure sets the options that not every release has.
	Configure(c Config, o *cap.Options)
	// Execute runs a command that not every release has.
	Execute(ctx context.Context, bus *cap.Bus, c Command, reply *Reply) error
}

// Format1 is the Features of 0.1.0.
type Format1 struct{}

// Subscriptions implements Features.
func (Format1) Subscriptions(c Config, db Database) map[string][]subscribe.Subscription {
	keyed := []subscribe.Option{subscribe.Group("keyed")}
	if !c.WithoutOrderOption {
		keyed = append(keyed, subscribe.Ordered())
	}
	return map[string][]subscribe.Subscription{
		"plain": {subscribe.To("plain.*", c.Handler(db), subscribe.Group("plain"))},
		"keyed": {subscribe.To("keyed", c.Handler(db), keyed...)},
	}
}

// Configure implements Features.
func (Format1) Configure(Config, *cap.Options) {}

// Execute implements Features.
func (Format1) Execute(_ context.Context, _ *cap.Bus, c Command, _ *Reply) error {
	return fmt.Errorf("unknown command %q", c.Op)
}

type service struct {
	Config

	db       Database
	bus      *cap.Bus
	features Features
}

// Run serves commands until standard input is closed.
func Run(ctx context.Context, features Features) (err error) {
	s := service{features: features}
	if err := json.Unmarshal([]byte(os.Getenv(ConfigVariable)), &s.Config); err != nil {
		return err
	}
	if s.db, err = features.OpenDatabase(s.Config); err != nil {
		return err
	}
	tr := features.OpenTransport(s.Broker)
	if tr == nil {
		return errors.Join(fmt.Errorf("unknown broker %q", s.Broker.Kind), s.db.Close())
	}
	defer func() { err = errors.Join(err, tr.Close(), s.db.Close()) }()
	groups := features.Subscriptions(s.Config, s.db)
	opts := cap.Options{
		Storage: s.db.Storage(), Transport: tr, Version: s.Broker.Version, FallbackWindow: cmp.Or(s.Lease, Lease), PollInterval: poll, Concurrency: 3,
		ImmediateRetries: -1, FailedRetryInterval: time.Second, FailedRetryCount: 1000,
	}
	// This is the upgrade step on separate topics. Older releases lack the field.
	if perTopic := reflect.ValueOf(&opts).Elem().FieldByName("OrderPerTopic"); perTopic.IsValid() {
		perTopic.SetBool(true)
	}
	for _, group := range s.Groups {
		opts.Subscriptions = append(opts.Subscriptions, groups[group]...)
	}
	features.Configure(s.Config, &opts)
	if s.Faulty && !s.SoundBroker {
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
		return errors.Join(s.bus.Migrate(ctx), s.db.Migrate(ctx))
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
		reply.Rows, err = List(ctx, s.bus)
		return err
	}
	return s.features.Execute(ctx, s.bus, c, reply)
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
			topic = "keyed"
			opts = append(opts, cap.WithKey(e.Key))
		}
		for name, value := range e.Headers {
			opts = append(opts, cap.WithHeader(name, value))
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

// List returns the outbox and the inbox.
func List(ctx context.Context, bus *cap.Bus) ([]*operator.Message, error) {
	op, err := bus.Operator()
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

// Handler returns the handler of events, which records an Effect for each.
func (c Config) Handler(db Database) func(context.Context, Event) error {
	return func(ctx context.Context, e Event) error {
		time.Sleep(c.Slow)
		if c.Faulty {
			if err := handlerFault(ctx, e); err != nil {
				return err
			}
		}
		return db.Record(ctx, Effect{Name: e.Name, Instance: c.Instance, Sum: Sum(e.Text)})
	}
}
