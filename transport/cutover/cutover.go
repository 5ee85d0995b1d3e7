// Package cutover moves a running system to another broker. Its transport receives from two brokers
// and sends to one:
//
//	opts.Transport = cutover.New(cutover.Config{SendTo: rabbit, AlsoReceive: kafka})
//
// Deploy that to all services, then swap the two fields, and remove the wrapper once the old broker
// is drained. The inbox drops a message that arrives through both. Order does not span brokers, and
// broker retry is refused. See docs/transports.md.
package cutover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Config configures a Transport. The caller closes both transports after the bus has stopped.
type Config struct {
	// SendTo sends all messages, and receives.
	SendTo transport.Transport
	// AlsoReceive only receives. Sending goes on while it is unavailable.
	AlsoReceive transport.Transport
	// QuietPeriod is how long AlsoReceive must have delivered nothing before Health.Notes calls it
	// drained. Defaults to one minute.
	QuietPeriod time.Duration
	// Logger reports interrupted receivers. Defaults to slog.Default().
	Logger *slog.Logger
}

// Transport is a transport.Transport on two others.
type Transport struct {
	cfg     Config
	sending *side
	other   *side
	// conflict says why the two cannot receive beside each other.
	conflict error
	// missed is when prepare last found the other side unavailable. It does not wait for each group.
	missed atomic.Pointer[time.Time]
}

// side is one of the two brokers.
type side struct {
	transport.Transport

	field  string   // of Config
	groups sync.Map // name to *groupState
}

func (s *side) String() string { return fmt.Sprintf("%s (%s)", s.Traits().Name, s.field) }

// New returns a transport without connecting. Creating the bus reports an invalid Config.
func New(cfg Config) *Transport {
	cfg.QuietPeriod = cmp.Or(cfg.QuietPeriod, time.Minute)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	return &Transport{
		cfg: cfg, sending: &side{Transport: cfg.SendTo, field: "SendTo"}, other: &side{Transport: cfg.AlsoReceive, field: "AlsoReceive"},
		conflict: cmp.Or(introduce(cfg.SendTo, cfg.AlsoReceive), introduce(cfg.AlsoReceive, cfg.SendTo)),
	}
}

// neighbor is a transport that must know of another layout on the same broker.
type neighbor interface {
	ReceiveBeside(other transport.Transport) error
}

func introduce(t, other transport.Transport) error {
	if n, ok := transport.As[neighbor](t); ok {
		return n.ReceiveBeside(other)
	}
	return nil
}

func (t *Transport) sides() [2]*side { return [2]*side{t.sending, t.other} }

// Validate returns every problem of the configuration, including those of both transports.
func (t *Transport) Validate() error {
	errs := []error{broker.CheckDuration("QuietPeriod", t.cfg.QuietPeriod, 0)}
	for _, s := range t.sides() {
		if s.Transport == nil {
			errs = append(errs, fmt.Errorf("cutover: Config.%s is nil", s.field))
		} else if v, ok := s.Transport.(interface{ Validate() error }); ok {
			errs = append(errs, v.Validate())
		}
	}
	return errors.Join(append(errs, t.conflict)...)
}

// Traits implements transport.Transport with what both brokers can do. There is no Destination, so
// the bus starts beside instances on either.
func (t *Transport) Traits() transport.Traits {
	if t.cfg.SendTo == nil || t.cfg.AlsoReceive == nil {
		return transport.Traits{Name: "cutover"}
	}
	a, b := t.sending.Traits(), t.other.Traits()
	limit := func(x, y int) int { return min(cmp.Or(x, y), cmp.Or(y, x)) }
	return transport.Traits{
		Name: a.Name, Routing: a.Routing, PipelinesKeys: a.PipelinesKeys, LocalQueue: a.LocalQueue, BinaryHeaders: a.BinaryHeaders,
		Ordered: a.Ordered && b.Ordered, SingleActive: a.SingleActive && b.SingleActive,
		Partitioned: a.Partitioned && (b.Partitioned || b.SingleActive) || b.Partitioned && a.SingleActive,
		Wildcards:   a.Wildcards && b.Wildcards, Competing: a.Competing && b.Competing,
		OrderPerTopic: a.OrderPerTopic || b.OrderPerTopic, HoldsUp: a.HoldsUp || b.HoldsUp, NoQueue: a.NoQueue || b.NoQueue,
		NeedsReceiver: a.NeedsReceiver || b.NeedsReceiver, QueuePerTopic: a.QueuePerTopic || b.QueuePerTopic,
		SharedTopicSetting: cmp.Or(a.SharedTopicSetting, b.SharedTopicSetting),
		InFlight:           limit(a.InFlight, b.InFlight), MaxTopic: limit(a.MaxTopic, b.MaxTopic), MaxMessage: limit(a.MaxMessage, b.MaxMessage),
	}
}

// Send implements transport.Transport.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	return t.sending.Send(ctx, msgs)
}

// Check implements transport.Transport for SendTo. Audit reports an outage of the other broker.
func (t *Transport) Check(ctx context.Context) error { return t.sending.Check(ctx) }
