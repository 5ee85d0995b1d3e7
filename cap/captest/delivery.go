package captest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
)

// delivery identifies a message for one handler, in the same way in every run of Disturb. Ids differ between
// runs, and concurrent handlers publish in any order, so a message is known by its publisher and its position there.
type delivery struct{ origin, topic, group, handler string }

func compareDeliveries(a, b delivery) int { return cmp.Compare(a.String(), b.String()) }

func (d delivery) String() string {
	return fmt.Sprintf("%s %q %q %q", d.origin, d.topic, d.group, d.handler)
}

// sameHandler also compares the topics.
func (d delivery) sameHandler(other delivery) bool {
	return other.topic == d.topic && other.group == d.group && other.handler == d.handler
}

// describe numbers d among the messages of its topic and handler.
func (d delivery) describe(all []delivery) string {
	position := 1
	for _, other := range all {
		if d.sameHandler(other) && compareDeliveries(other, d) < 0 {
			position++
		}
	}
	return fmt.Sprintf("message %d of topic %q (handler %q, group %q)", position, d.topic, d.handler, d.group)
}

// publisher is the test, or one call of a handler.
type publisher struct {
	name   string
	counts map[string]int // by topic
}

type publisherKey struct{}

func (p *publisher) nextOrigin(topic string) string {
	if p.counts == nil {
		p.counts = map[string]int{}
	}
	p.counts[topic]++
	return fmt.Sprintf("%s/%09d", p.name, p.counts[topic])
}

// numbering returns a Publish hook that gives each message its origin, and then calls next unless that is nil.
func (r *run) numbering(next func(context.Context, *cap.Message)) func(context.Context, *cap.Message) {
	return func(ctx context.Context, m *cap.Message) {
		r.mu.Lock()
		r.originOf(ctx, m)
		r.active = time.Now()
		r.mu.Unlock()
		if next != nil {
			next(ctx, m)
		}
	}
}

// originOf numbers a message when it is first seen, which for a foreign one is at its arrival.
func (r *run) originOf(ctx context.Context, m *cap.Message) string {
	if r.origins[m.ID] == "" {
		p, _ := ctx.Value(publisherKey{}).(*publisher)
		r.origins[m.ID] = cmp.Or(p, &r.test).nextOrigin(m.Topic)
	}
	return r.origins[m.ID]
}

// deliveries returns those that have reached a handler.
func (r *run) deliveries() []delivery {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Keys(r.messages), compareDeliveries)
}
