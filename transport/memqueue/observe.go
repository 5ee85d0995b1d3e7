package memqueue

import (
	"fmt"
	"slices"

	"github.com/capbus/gocap/transport"
)

// recorder remembers the newest messages.
type recorder struct {
	max  int
	msgs []*transport.Message
}

func (r *recorder) add(m *transport.Message) {
	if r.max <= 0 {
		return
	}
	if len(r.msgs) == 2*r.max {
		r.msgs = slices.Clone(r.newest())
	}
	r.msgs = append(r.msgs, m.Clone())
}

func (r *recorder) newest() []*transport.Message {
	return r.msgs[len(r.msgs)-min(len(r.msgs), r.max):]
}

// Record clears the record and keeps the last n sent messages from now on, for tests.
// Zero, the default, turns recording off.
func (q *Queue) Record(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.record = recorder{max: n}
}

// Sent returns the recorded messages in order. It includes repeated, refused and
// unroutable messages, but not those sent while disconnected.
func (q *Queue) Sent() []*transport.Message {
	q.mu.Lock()
	defer q.mu.Unlock()
	newest := q.record.newest()
	msgs := make([]*transport.Message, len(newest))
	for i, m := range newest {
		msgs[i] = m.Clone()
	}
	return msgs
}

// Inject simulates a foreign producer, for tests. It queues the message, unvalidated,
// for each matching group and returns their number without waiting for acks.
func (q *Queue) Inject(m *transport.Message) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	m = m.Clone()
	n := 0
	for _, g := range q.groups {
		if g.takes(m.Topic) {
			q.add(g, &item{msg: m, kept: true})
			n++
		}
	}
	return n
}

// InjectTo is like Inject for one group, whatever the topic. The group must exist.
func (q *Queue) InjectTo(group string, m *transport.Message) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	g := q.groups[group]
	if g == nil {
		return fmt.Errorf("memqueue: no group %q", group)
	}
	q.add(g, &item{msg: m.Clone(), kept: true})
	return nil
}
