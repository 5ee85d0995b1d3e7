// Package memqueue is an in-process broker for single-process services and tests.
// Several buses may share a [Queue].
//
// A crash loses nothing: Send confirms a message only after every matching group has
// acked it, that is, committed its inbox row. Until then it stays in the outbox.
//
// # Groups
//
// A group exists from its first Receive or Declare until Config.Linger after its last
// receiver leaves. It has the patterns of all its receivers.
//
//   - If no group matches the topic, Send returns ErrUnroutable.
//   - When the last receiver leaves, waiting Sends get ErrUnavailable at once and the
//     group's copies are dropped, so a stop is not delayed.
//   - While a group lingers, Send waits for a receiver. If none comes, it returns
//     ErrUnavailable, and the retry goes to the remaining groups.
//   - If a group does not ack within Config.ConfirmTimeout, Send returns ErrBusy.
//   - An ordered group delivers only to its oldest receiver.
//   - A group misses messages sent while it does not exist. With several buses, Declare
//     all groups first and set Linger to cover the startup.
//
// # Memory
//
// Queues need no length limit: a copy is kept only while its Send waits or it is in
// flight. The test helpers Inject and Disconnect are the exceptions.
package memqueue

import (
	"context"
	"crypto/rand"
	"sync"

	"github.com/capbus/gocap/transport"
)

// Queue is a broker in memory. All methods may be called concurrently. It owns
// no goroutine, so there is nothing to close.
type Queue struct {
	cfg Config
	id  string

	mu       sync.Mutex
	groups   map[string]*group
	sendings map[*sending]struct{}
	seq      uint64 // of the newest item
	down     bool
	holds    int // HoldConfirms that are not released
	faults   Faults
	record   recorder
}

var (
	_ transport.Transport      = (*Queue)(nil)
	_ transport.Declarer       = (*Queue)(nil)
	_ transport.BacklogCounter = (*Queue)(nil)
)

// New returns an empty queue. It does not check the configuration; see
// Validate.
func New(cfg Config) *Queue {
	return &Queue{
		cfg:      cfg.withDefaults(),
		id:       rand.Text(),
		groups:   make(map[string]*group),
		sendings: make(map[*sending]struct{}),
	}
}

// Validate returns what is wrong with the configuration, or nil.
func (q *Queue) Validate() error { return q.cfg.validate() }

// Check returns nil, or ErrUnavailable between Disconnect and Reconnect.
func (q *Queue) Check(context.Context) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.down {
		return errDisconnected
	}
	return nil
}

// Backlog implements transport.BacklogCounter. It omits the messages in flight.
func (q *Queue) Backlog(_ context.Context, src transport.Source) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.down {
		return 0, errDisconnected
	}
	if g := q.groups[src.Group]; g != nil {
		return g.queue.length + len(g.waiting), nil
	}
	return 0, nil
}

// HasGroups reports whether any group exists. A bus whose queue has none leaves its messages to
// the other processes on its tables.
func (q *Queue) HasGroups() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.groups) > 0
}

// GroupsOf returns the groups that would get a message of the topic now. A bus stores the message itself for
// the other groups on its tables.
func (q *Queue) GroupsOf(topic string) (groups []string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for name, g := range q.groups {
		if g.takes(topic) {
			groups = append(groups, name)
		}
	}
	return groups
}

// String names the queue. Without it, package fmt would read the queue's state without its lock.
func (q *Queue) String() string { return "memqueue" }

// GoString is like String.
func (q *Queue) GoString() string { return q.String() }

// Traits implements transport.Transport. The destination is the same in every process,
// so a restarted process does not conflict with its previous heartbeat.
func (q *Queue) Traits() transport.Traits {
	return transport.Traits{
		Name:         "memqueue",
		Destination:  "this process",
		Ordered:      true,
		SingleActive: true,
		Routing:      true,
		Wildcards:    true,
		LocalQueue:   q.id,
	}
}
