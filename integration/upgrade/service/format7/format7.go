// Package format7 extends the application of the upgrade tests with what 0.7.0 first stored: record headers,
// election notes, rows of removed topics, contract files and the layout on RocketMQ. It must compile against that release.
package format7

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format6"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rocketmq"
)

const (
	// Ship is the name of the subscription whose topic is service.Config.ShipTopic. Its effects begin with it.
	Ship = "ship"
	// RocketMQQueues is the number of queues of the topic.
	RocketMQQueues = 2
)

var errInjected = errors.New("injected fault")

// Features implements service.Features.
type Features struct{ *format6.Features }

// New returns the features for one instance.
func New() *Features { return &Features{format6.New()} }

// OpenTransport implements service.Features.
func (f *Features) OpenTransport(b service.Broker) service.Transport {
	if b.Kind != "rocketmq" {
		return f.Features.OpenTransport(b)
	}
	return rocketmq.New(rocketmq.Config{URL: b.Address, Topic: b.Prefix, Queues: RocketMQQueues, RefreshInterval: 500 * time.Millisecond})
}

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups := f.Features.Subscriptions(c, db)
	handle, plain := c.Handler(db), subscribe.Group("plain")
	if c.Records {
		groups["plain"] = []subscribe.Subscription{subscribe.To("plain.*", func(ctx context.Context, m *cap.Message) error {
			if c.Faulty {
				return errInjected
			}
			return handle(ctx, service.Event{Name: describeRecord(m)})
		}, plain)}
	}
	if c.ShipTopic != "" {
		groups["plain"] = append(groups["plain"], subscribe.To(c.ShipTopic, func(ctx context.Context, e service.Event) error {
			return handle(ctx, service.Event{Name: Ship + " " + e.Name})
		}, plain, subscribe.Name(Ship)))
	}
	if c.Flaky {
		var calls atomic.Int64
		groups["keyed"] = []subscribe.Subscription{subscribe.To("keyed", func(ctx context.Context, e service.Event) error {
			if err := handle(ctx, e); err != nil || calls.Add(1)%4 > 0 {
				return err
			}
			return subscribe.RetryAfter(10*time.Millisecond, errInjected)
		}, subscribe.Group("keyed"), subscribe.Ordered())}
	}
	return groups
}

// describeRecord prints what a handler can learn of the broker's record.
func describeRecord(m *cap.Message) string {
	recent := func(at time.Time) bool { return time.Since(at).Abs() < time.Hour }
	text := fmt.Sprint("tombstone ", cap.IsTombstone(m))
	if r, ok := kafka.RecordOf(m); ok {
		text += fmt.Sprintf(", key %x at offset %d of %s, recent %t", r.Key, r.Offset, r.Topic, recent(r.Time))
	}
	if p, ok := nats.PositionOf(m); ok {
		text += fmt.Sprintf(", sequence %d of %s, recent %t", p.Sequence, p.Stream, recent(p.Time))
	}
	return text
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) (err error) {
	switch c.Op {
	case "publish tombstone":
		name := cap.WithHeader("name", c.Events[0].Name)
		return bus.Publish(ctx, cap.NoTx, "plain.event", nil, name, cap.WithTombstone(), cap.WithBinaryKey([]byte{0xff, 0}))
	case "keep contract", "check contracts":
		reply.State, err = runContractTest(bus, c)
		return err
	}
	return f.Features.Execute(ctx, bus, c, reply)
}
