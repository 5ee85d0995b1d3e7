// Package format10 extends the application of the upgrade tests with what 0.10.0 first stored: changes of workers,
// and the workers, open breakers, broker outage and unroutable topics in an instance's report. It must compile against that release.
package format10

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format9"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// Each of these names a group and its only subscription, which receives the events without a key.
const (
	Scaled = "scaled" // its calls wait between the commands "hold calls" and "release calls"
	Broken = "broken" // its first call fails with ErrHandler and opens its breaker
)

// The details of each change of workers.
const (
	Actor  = "upgrade test"
	Reason = "upgrade"
	Length = 3 * time.Hour
)

// ErrHandler is the error of the subscription Broken.
var ErrHandler = errors.New("injected fault of the handler")

// Features implements service.Features.
type Features struct {
	*format9.Features

	calls gate
	queue unreliableQueue
}

// New returns the features for one instance.
func New() *Features { return &Features{Features: format9.New()} }

// WorkersState is the reply to the command "workers". It describes the subscription Scaled.
type WorkersState struct {
	Workers operator.Workers
	States  []operator.SubscriptionState // one for each instance that reports it
	Audit   []operator.AuditEntry
}

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups := f.Features.Subscriptions(c, db)
	handle := c.Handler(db)
	groups[Scaled] = []subscribe.Subscription{subscribe.To("plain.event", func(ctx context.Context, e service.Event) error {
		return f.calls.pass(ctx, func() error { return handle(ctx, e) })
	}, subscribe.Group(Scaled), subscribe.Name(Scaled))}

	breaker := subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 1, ProbeInterval: time.Hour})
	groups[Broken] = []subscribe.Subscription{subscribe.To("plain.event", func(context.Context, service.Event) error {
		return ErrHandler
	}, subscribe.Group(Broken), subscribe.Name(Broken), breaker)}
	return groups
}

// Configure implements service.Features.
func (f *Features) Configure(c service.Config, o *cap.Options) {
	f.Features.Configure(c, o)
	if c.Unreliable {
		f.queue.Transport = o.Transport
		f.queue.Declarer = o.Transport.(transport.Declarer)
		o.Transport = &f.queue
	}
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	op, err := bus.Operator()
	if err != nil {
		return err
	}
	switch c.Op {
	case "set workers":
		err = setWorkers(ctx, op, c.Args)
	case "restore workers":
		_, err = op.As(Actor).RestoreWorkers(ctx, scaledID())
	case "workers":
		reply.State, err = workersState(ctx, op)
	case "hold calls":
		f.calls.hold()
	case "release calls":
		f.calls.release()
	case "most calls":
		reply.State, err = json.Marshal(f.calls.most())
	case "lose broker":
		f.queue.down.Store(true)
	case "why waiting":
		reply.State, err = whyWaiting(ctx, op, c.Args[0], c.Args[1])
	default:
		err = f.Features.Execute(ctx, bus, c, reply)
	}
	return err
}

func scaledID() operator.SubscriptionID {
	return operator.SubscriptionID{Group: Scaled, Subscriber: Scaled}
}

// setWorkers takes the number, and optionally "force".
func setWorkers(ctx context.Context, op *operator.Operator, args []string) error {
	workers, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	opts := operator.WorkersOptions{Reason: Reason, For: Length, Force: slices.Contains(args, "force")}
	_, err = op.As(Actor).SetWorkers(ctx, scaledID(), workers, opts)
	return err
}

func workersState(ctx context.Context, op *operator.Operator) (json.RawMessage, error) {
	stats, statsErr := op.Stats(ctx)
	audit, auditErr := op.Audit(ctx, "", operator.DefaultLimit)
	if err := errors.Join(statsErr, auditErr); err != nil {
		return nil, err
	}
	s := WorkersState{Workers: stats.Workers(scaledID()), Audit: audit}
	for _, in := range stats.Instances {
		if state, ok := in.State(scaledID()); ok {
			s.States = append(s.States, state)
		}
	}
	return json.Marshal(s)
}

// whyWaiting takes the Box and the ID of an operator.Message.
func whyWaiting(ctx context.Context, op *operator.Operator, boxName, id string) (json.RawMessage, error) {
	box := operator.Published
	if boxName == "received" {
		box = operator.Received
	}
	reasons, err := op.WhyWaiting(ctx, box, id)
	if err != nil {
		return nil, err
	}
	return json.Marshal(reasons)
}
