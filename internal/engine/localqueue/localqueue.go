// Package localqueue tells the buses on one outbox which topics each other's in-process queue takes.
package localqueue

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// entryLife is how long a stored Worker lasts unless it is written again.
const entryLife = time.Hour

// Worker is an outbox lease of a bus that has subscriptions on an in-process queue. It is part of the stored format.
type Worker struct {
	Owner   int64  `json:"owner"`
	Version string `json:"version"`
	Queue   string `json:"queue"` // transport.Traits.LocalQueue
	Groups  Groups `json:"groups"`
}

// Groups holds the topics or patterns of each group.
type Groups map[string][]string

// Take reports whether a group subscribes to the topic.
func (g Groups) Take(topic string) bool {
	for _, patterns := range g {
		if slices.ContainsFunc(patterns, func(pattern string) bool { return transport.Match(pattern, topic) }) {
			return true
		}
	}
	return false
}

// Bypass reports whether a queue with these groups takes messages that another of the others' groups then misses.
// Of two patterns, it finds only one that covers the other.
func (g Groups) Bypass(others Groups) bool {
	for name, patterns := range others {
		for _, pattern := range patterns {
			if g.overlap(pattern) && !(Groups{name: g[name]}).overlap(pattern) {
				return true
			}
		}
	}
	return false
}

func (g Groups) overlap(pattern string) bool {
	for _, patterns := range g {
		if slices.ContainsFunc(patterns, func(own string) bool { return transport.Match(pattern, own) }) {
			return true
		}
	}
	return g.Take(pattern)
}

// grouped is a queue that several buses can share, as memqueue is. It is an alias, so that a wrapper's As can provide it.
type grouped = interface {
	HasGroups() bool
	GroupsOf(topic string) []string
}

// Queue is the in-process queue of a bus. It is safe for concurrent use.
type Queue struct {
	store   storage.Storage
	entries metadata.Table[Worker]
	id      string
	groups  Groups  // of this bus
	shared  grouped // nil if the transport cannot tell

	described sync.Map // has the names of this bus's entries as keys
}

// New returns the queue of a bus, or nil if the transport is not in process.
func New(store storage.Storage, t transport.Transport) *Queue {
	id := t.Traits().LocalQueue
	if id == "" {
		return nil
	}
	q := &Queue{store: store, entries: metadata.Open[Worker](store, metadata.LocalQueues), id: id, groups: Groups{}}
	q.shared, _ = transport.As[grouped](t)
	return q
}

// SetSources gives the bus the groups that it has declared on the queue. It is called before the bus runs.
func (q *Queue) SetSources(sources []transport.Source) {
	for _, src := range sources {
		q.groups[src.Group] = append(q.groups[src.Group], src.Topics...)
	}
}

// Groups returns those of this bus. The caller must not change them.
func (q *Queue) Groups() Groups { return q.groups }

// GroupsOf returns the groups to which the queue gives the messages of a topic. They include those of other buses.
func (q *Queue) GroupsOf(topic string) (groups []string) {
	if q.shared != nil {
		return q.shared.GroupsOf(topic)
	}
	for name, patterns := range q.groups {
		if (Groups{name: patterns}).Take(topic) {
			groups = append(groups, name)
		}
	}
	return groups
}

// Vacant reports that no bus subscribes to anything on the queue.
func (q *Queue) Vacant() bool { return len(q.groups) == 0 && q.shared != nil && !q.shared.HasGroups() }

// Describe stores the bus's groups under an outbox lease. Without groups, it does nothing.
func (q *Queue) Describe(ctx context.Context, lease *engine.Lease) error {
	if len(q.groups) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	w := Worker{Owner: lease.Number(), Version: lease.Version(), Queue: q.id, Groups: q.groups}
	name := strconv.FormatInt(w.Owner, 10)
	err := q.entries.Put(ctx, name, w, entryLife)
	q.described.Store(name, true) // a failed call may have taken effect
	return err
}

// Withdraw deletes the entries of a bus that has stopped, so that it does not count as lost. After an error,
// they expire.
func (q *Queue) Withdraw(ctx context.Context) {
	for name := range q.described.Range {
		if name, _ := name.(string); q.entries.Delete(ctx, name) != nil {
			return
		}
	}
}

// Workers returns the workers of a version that have another queue. A lost one has no live lease, but has not been
// stopped: it has crashed, or cannot reach the database.
func (q *Queue) Workers(ctx context.Context, version string) (live, lost []Worker, err error) {
	ctx, cancel := context.WithTimeout(ctx, engine.StatementTimeout)
	defer cancel()
	workers, err := q.entries.All(ctx)
	workers = slices.DeleteFunc(workers, func(w Worker) bool { return w.Queue == q.id || w.Version != version })
	if err != nil || len(workers) == 0 {
		return nil, nil, err
	}
	leases, err := q.store.Instances(ctx, storage.Outbox, version)
	if err != nil {
		return nil, nil, err
	}
	for _, w := range workers {
		if slices.ContainsFunc(leases, func(in storage.Instance) bool { return in.Number == w.Owner }) {
			live = append(live, w)
		} else {
			lost = append(lost, w)
		}
	}
	return live, lost, nil
}
