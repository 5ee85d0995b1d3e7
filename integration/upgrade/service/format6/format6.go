// Package format6 extends the application of the upgrade tests with what 0.6.0 first stored: shared
// orders, elections, edited rows, derived ids and the home inbox of shards. It must compile against that release.
package format6

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format5"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// These are the values of service.Config.Order, and the names of the orders.
const (
	ByKey      = "by key"
	Sequential = "sequential"
)

// Features implements service.Features.
type Features struct {
	*format5.Features

	options     cap.Options
	lookupFails atomic.Bool
}

// New returns the features for one instance.
func New() *Features { return &Features{Features: format5.New()} }

// Configure implements service.Features.
func (f *Features) Configure(c service.Config, o *cap.Options) {
	f.Features.Configure(c, o)
	f.options = *o
}

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups := f.Features.Subscriptions(c, db)
	if c.Order != "" {
		opts := []subscribe.Option{subscribe.Group("keyed"), subscribe.OrderedWith(c.Order)}
		if c.Order == Sequential {
			opts[1] = subscribe.Sequential(c.Order)
		}
		groups["keyed"] = []subscribe.Subscription{subscribe.To("keyed", c.Handler(db), opts...), subscribe.To("related", c.Handler(db), opts...)}
		if c.WithoutRelated {
			groups["keyed"] = groups["keyed"][:1]
		}
	}
	groups["deriving"] = []subscribe.Subscription{subscribe.To("cause", func(ctx context.Context, e service.Event) error {
		return cap.Publish(ctx, nil, "plain.event", e, cap.WithDerivedID("consequence"))
	}, subscribe.Group("deriving"))}
	return groups
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	switch c.Op {
	case "publish related":
		e := c.Events[0]
		return bus.Publish(ctx, cap.NoTx, "related", e, cap.WithHeader("name", e.Name), cap.WithKey(e.Key))
	case "publish cause": // the argument is the id
		return bus.Publish(ctx, cap.NoTx, "cause", c.Events[0], cap.WithID(c.Args[0]))
	case "send foreign": // the argument is the topic
		return sendForeign(ctx, bus, c.Args[0], c.Events[0])
	case "edit": // the argument is the id of an inbox row
		return edit(ctx, bus, c.Args[0], c.Events[0])
	case "start shards": // the argument is the DSN of the home database
		return f.startShards(ctx, c.Args[0])
	case "fail lookups":
		f.lookupFails.Store(true)
		return nil
	}
	return f.Features.Execute(ctx, bus, c, reply)
}

func sendForeign(ctx context.Context, bus *cap.Bus, topic string, e service.Event) error {
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}
	m := &cap.Message{ID: e.Name, Topic: topic, Body: body, Headers: map[string]string{transport.HeaderID: e.Name, "name": e.Name}}
	return errors.Join(bus.Options().Transport.Send(ctx, []*cap.Message{m})...)
}

func edit(ctx context.Context, bus *cap.Bus, id string, e service.Event) error {
	op, err := bus.Operator()
	if err != nil {
		return err
	}
	m, err := op.Read(ctx, operator.Received, id)
	if err != nil {
		return err
	}
	body, err := json.Marshal(e)
	if err != nil {
		return err
	}
	res, err := op.EditAndRetry(ctx, id, operator.Edit{Digest: m.BodyDigest(), Body: body})
	return errors.Join(err, res.Err())
}

// startShards serves the service's database as the only shard, until the process is killed.
func (f *Features) startShards(ctx context.Context, homeDSN string) error {
	home, err := service.Config{Database: "postgres", DSN: homeDSN}.OpenStore()
	if err != nil {
		return err
	}
	cfg := capshard.Config{Options: f.options, Shards: map[string]storage.Storage{"only": f.options.Storage}}
	cfg.Options.Storage = home
	cfg.ShardOf = func(context.Context, *cap.Message) (string, error) {
		if f.lookupFails.Load() {
			return "", errors.New("the directory is unavailable")
		}
		return "only", nil
	}
	set, err := capshard.New(cfg)
	if err != nil {
		return err
	}
	return set.Start(ctx)
}
