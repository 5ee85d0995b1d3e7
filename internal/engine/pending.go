package engine

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// pendingWork shares one pending-work check among the loops of an engine, so that an
// idle engine makes one query per interval.
type pendingWork struct {
	pendingQuery *pendingQuery

	mu    sync.Mutex
	seen  storage.Glance
	until time.Time // the result is valid until then
}

// pendingQuery is the fixed part of the pending-work check.
type pendingQuery struct {
	storage.GlanceQuery

	keyed    map[queueKey]bool // the queues of Keys
	keysSeen func()            // may be nil
}

// Ask sets the queues to check for rows with a key, and the groups to check for
// unmatched rows. It is called before Run.
func (k *Renewer) Ask(keys []storage.Lane, groups []string) {
	k.pendingQuery.GlanceQuery = storage.GlanceQuery{Keys: keys, Groups: groups}
	k.pendingQuery.keyed = make(map[queueKey]bool, len(keys))
	for _, l := range keys {
		k.pendingQuery.keyed[queueKey{group: l.Group, subscriber: l.Subscriber}] = true
	}
}

// OnKeys registers f to be called when rows with a key appear. f must not block. It is
// called before Run.
func (k *Renewer) OnKeys(f func()) { k.pendingQuery.keysSeen = f }

// Glance checks for pending work and caches the result for the duration holds. ok is
// false if the storage has no storage.Glancer.
func (t *Lease) Glance(ctx context.Context, lanes []storage.Lane, locked bool, holds time.Duration) (g storage.Glance, ok bool, err error) {
	m, ok := t.Member.(storage.Glancer)
	if !ok {
		return g, false, nil
	}
	defer t.watchdog.Enter(ctx, "checking for pending work")()
	begun := time.Now()
	s := &t.pendingWork
	g, err = m.Glance(ctx, storage.GlanceQuery{Lanes: lanes, Locked: locked, Keys: s.pendingQuery.Keys, Groups: s.pendingQuery.Groups})
	if err != nil {
		return g, true, err
	}
	s.mu.Lock()
	fresh := g.Keys && !s.seen.Keys
	s.seen, s.until = g, begun.Add(holds)
	s.mu.Unlock()
	if fresh && s.pendingQuery.keysSeen != nil {
		s.pendingQuery.keysSeen()
	}
	return g, true, nil
}

// NoKeys reports whether the cached check found no rows with a key in these queues,
// and when that result expires.
func (t *Lease) NoKeys(lanes []storage.Lane) (until time.Time, ok bool) {
	s := &t.pendingWork
	for _, l := range lanes {
		if !s.pendingQuery.keyed[queueKey{group: l.Group, subscriber: l.Subscriber}] {
			return time.Time{}, false
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.until, !s.seen.Keys && time.Now().Before(s.until)
}

// NoUnmatched reports whether the cached check found no unmatched rows in the groups.
func (t *Lease) NoUnmatched(groups []string) bool {
	s := &t.pendingWork
	for _, g := range groups {
		if !slices.Contains(s.pendingQuery.Groups, g) {
			return false
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.seen.Unmatched && time.Now().Before(s.until)
}
