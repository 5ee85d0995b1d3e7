// Package format8 extends the application of the upgrade tests with what 0.8.0 first stored: replaced rows,
// the keys of timers and unbound topics. It must compile against that release.
package format8

import (
	"context"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/subscribe"
)

// Features implements service.Features.
type Features struct {
	*format7.Features

	transport service.Transport
}

type unbinder interface {
	Unbind(ctx context.Context, group string, topics ...string) error
}

// New returns the features for one instance.
func New() *Features { return &Features{Features: format7.New()} }

// OpenTransport implements service.Features.
func (f *Features) OpenTransport(b service.Broker) service.Transport {
	f.transport = f.Features.OpenTransport(b)
	return f.transport
}

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups := f.Features.Subscriptions(c, db)
	if c.LatestOnly {
		subscribe.LatestOnly()(&groups["keyed"][0])
	}
	return groups
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	switch c.Op {
	case "set keyed timer":
		e := c.Events[0]
		return bus.Publish(ctx, cap.NoTx, "keyed", e, cap.WithHeader("name", e.Name), cap.WithTimer(e.Key), cap.WithKey(e.Key), cap.WithDelay(e.Delay))
	case "unbind": // the name of the event is a topic of the plain group
		return f.transport.(unbinder).Unbind(ctx, "plain.v1", c.Events[0].Name)
	}
	return f.Features.Execute(ctx, bus, c, reply)
}
