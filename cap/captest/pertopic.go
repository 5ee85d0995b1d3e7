package captest

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport"
)

// separateTopics makes a transport order each topic by itself, as Options.OrderPerTopic allows in production.
type separateTopics struct {
	transport.Transport

	run     *run // nil outside Disturb
	version string
}

// withSeparateTopics returns the transport that a test's bus uses. r may be nil.
func withSeparateTopics(opts *cap.Options, r *run) transport.Transport {
	switch {
	case !opts.OrderPerTopic:
		return opts.Transport
	case opts.Transport == nil:
		return placeholder{run: r}
	}
	return separateTopics{Transport: opts.Transport, run: r}
}

// placeholder stands for a transport that fx provides beside the options.
type placeholder struct {
	transport.Transport // nil

	run *run
}

// WrapProvided is called by package cap.
func (p placeholder) WrapProvided(provided transport.Transport) transport.Transport {
	return separateTopics{Transport: provided, run: p.run}
}

func (t separateTopics) Unwrap() transport.Transport { return t.Transport }

func (t separateTopics) ForVersion(version string) transport.Transport {
	if v, ok := t.Transport.(transport.Versioned); ok {
		t.Transport = v.ForVersion(version)
	}
	t.version = version
	return t
}

func (t separateTopics) Traits() transport.Traits {
	traits := t.Transport.Traits()
	traits.OrderPerTopic = true
	return traits
}

// Receive lets the topic of an overtaken message fall behind the others. A snooze alone would not show that to
// handlers with subscribe.OrderedWith, whose inbox keeps the order of arrival.
func (t separateTopics) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if t.run == nil || !t.run.overtakesIn(src.Group, t.version) {
		return t.Transport.Receive(ctx, src, deliver)
	}
	var turn sync.Mutex // one Receive makes one call at a time
	deliverInTurn := func(ctx context.Context, batch []transport.Delivery) {
		turn.Lock()
		defer turn.Unlock()
		if len(batch) > 0 {
			deliver(ctx, batch)
		}
	}
	var catchingUp sync.WaitGroup
	defer catchingUp.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	catchingUp.Go(func() {
		for backoff.Sleep(ctx, snoozeStep) {
			deliverInTurn(ctx, t.run.nextLate())
		}
	})
	return t.Transport.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		deliverInTurn(ctx, slices.DeleteFunc(slices.Clone(batch), func(d transport.Delivery) bool {
			if !t.run.holdBack(d.Message()) {
				return false
			}
			_ = d.Ack() // so that the publisher sends the key's next message; the inbox drops a copy
			return true
		}))
	})
}

// lag has the messages of the target's topic, from the target on, that its group has not stored yet. The run's mutex guards it.
type lag struct {
	turn     *message // in run.waiting until the topic may catch up
	messages []*cap.Message
}

// overtakesIn reports whether the run lets a message of a queue be overtaken.
func (r *run) overtakesIn(queue, version string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.kind == overtaken && consumer.QueueName(r.target.group, version) == queue
}

// holdBack reports whether it has added a message to the lag.
func (r *run) holdBack(m *cap.Message) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	begins := r.lag.turn == nil && r.origins[m.ID] == r.target.origin
	if m.Topic != r.target.topic || !begins && len(r.lag.messages) == 0 {
		return false
	}
	if begins {
		r.lag.turn = new(message)
		r.waiting = slices.Insert(r.waiting, 0, r.lag.turn)
	}
	r.lag.messages = append(r.lag.messages, m.Clone())
	r.active = time.Now()
	return true
}

// isCatchingUp reports whether the lag has been released, and still has messages.
func (r *run) isCatchingUp() bool {
	return len(r.lag.messages) > 0 && !slices.Contains(r.waiting, r.lag.turn)
}

// nextLate returns the first message of a lag that has been released, or nothing.
func (r *run) nextLate() []transport.Delivery {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.lag.messages) > 0 && !r.isCatchingUp() {
		r.releaseIfStuck()
	}
	if !r.isCatchingUp() {
		return nil
	}
	first := r.lag.messages[0]
	return []transport.Delivery{lateDelivery{r, first, first.Clone()}}
}

// lateDelivery is offered again until the bus acknowledges it.
type lateDelivery struct {
	run             *run
	held, delivered *cap.Message
}

func (d lateDelivery) Message() *cap.Message { return d.delivered }

func (lateDelivery) Nack(time.Duration) error { return nil }

func (d lateDelivery) Ack() error {
	r := d.run
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.lag.messages) > 0 && r.lag.messages[0] == d.held {
		r.lag.messages = r.lag.messages[1:]
		r.active = time.Now()
		r.timedOut = true // Drain may just have found the inbox empty
	}
	return nil
}
