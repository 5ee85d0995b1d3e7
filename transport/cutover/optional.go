package cutover

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// ForVersion implements transport.Versioned.
func (t *Transport) ForVersion(version string) transport.Transport {
	cfg := t.cfg
	for _, tr := range []*transport.Transport{&cfg.SendTo, &cfg.AlsoReceive} {
		if v, ok := (*tr).(transport.Versioned); ok {
			*tr = v.ForVersion(version)
		}
	}
	return New(cfg)
}

// Locate implements transport.Locator. The text is the same after a swap, but differs from that of an
// earlier move, whose queues the new broker would seem to have lost.
func (t *Transport) Locate(group string) string {
	var places []string
	for _, s := range t.sides() {
		place := s.Traits().Destination
		if locator, ok := transport.As[transport.Locator](s.Transport); ok {
			place += "\x00" + locator.Locate(group)
		}
		places = append(places, place)
	}
	slices.Sort(places)
	return strings.Join(places, "\x00")
}

// forBoth returns the source that each broker gets. Two of one kind would take each other's positions for
// their own, as two Kafka clusters do for a topic of the same name.
func (t *Transport) forBoth(src transport.Source) transport.Source {
	if t.sending.Traits().Name == t.other.Traits().Name {
		src.Positions = nil
	}
	return src
}

// KeyRunLimit implements transport.KeyRunLimiter for SendTo.
func (t *Transport) KeyRunLimit(first *transport.Message) int {
	if l, ok := transport.As[transport.KeyRunLimiter](t.cfg.SendTo); ok {
		return l.KeyRunLimit(first)
	}
	return math.MaxInt
}

// Verify implements transport.Verifier.
func (t *Transport) Verify(ctx context.Context) error {
	return prepare(ctx, t, transport.Verifier.Verify)
}

// VerifySource implements transport.SourceVerifier.
func (t *Transport) VerifySource(ctx context.Context, src transport.Source) error {
	return prepare(ctx, t, func(v transport.SourceVerifier, ctx context.Context) error { return v.VerifySource(ctx, src) })
}

// Declare implements transport.Declarer.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	src = t.forBoth(src)
	for _, s := range t.sides() {
		s.group(src)
	}
	return prepare(ctx, t, func(d transport.Declarer, ctx context.Context) error { return d.Declare(ctx, src) })
}

// prepare calls the transports that implement I. A bus sends nothing until these calls succeed, so
// an outage of the receiving broker is no error; its Receive declares later.
func prepare[I any](ctx context.Context, t *Transport, call func(I, context.Context) error) error {
	if i, ok := transport.As[I](t.cfg.SendTo); ok {
		if err := call(i, ctx); err != nil {
			return err
		}
	}
	i, ok := transport.As[I](t.cfg.AlsoReceive)
	if last := t.missed.Load(); !ok || last != nil && time.Since(*last) < time.Minute {
		return nil
	}
	wait := broker.Timeout
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	limited, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err := call(i, limited)
	if err != nil && (errors.Is(err, transport.ErrUnavailable) || limited.Err() != nil) {
		t.missed.Store(new(time.Now()))
		return nil
	}
	return err
}

// Finish implements transport.Finisher.
func (t *Transport) Finish(ctx context.Context) {
	if f, ok := transport.As[transport.Finisher](t.cfg.SendTo); ok {
		f.Finish(ctx)
	}
}

// Backlog implements transport.BacklogCounter with the sum of both brokers.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (int, error) {
	a, errA := t.sending.backlog(ctx, src)
	b, errB := t.other.backlog(ctx, src)
	return a + b, errors.Join(errA, errB)
}

func (s *side) backlog(ctx context.Context, src transport.Source) (int, error) {
	if counter, ok := transport.As[transport.BacklogCounter](s.Transport); ok {
		return counter.Backlog(ctx, src)
	}
	return 0, fmt.Errorf("cutover: count the backlog of %s: %w", s, errors.ErrUnsupported)
}

// grouped is the part of memqueue that tells a bus whether its messages are meant for other processes.
// It must be identical to the type for which package localqueue asks.
type grouped = interface {
	HasGroups() bool
	GroupsOf(topic string) []string
}

// As provides a transport.Validator, whose method has the same name as Validate, and the groups of SendTo.
func (t *Transport) As(target any) (ok bool) {
	switch target := target.(type) {
	case *transport.Validator:
		*target = validator(t.sides())
		return true
	case *grouped:
		*target, ok = transport.As[grouped](t.cfg.SendTo)
	}
	return ok
}

// validator asks both brokers, because another instance may send a stored message to either.
type validator [2]*side

func (v validator) Validate(m *transport.Message) (err error) {
	for _, s := range v {
		if inner, ok := transport.As[transport.Validator](s.Transport); ok {
			err = errors.Join(err, inner.Validate(m))
		}
	}
	return err
}
