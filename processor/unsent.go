package processor

import (
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// unsent remembers what a flush cannot learn from polling the outbox: which rows
// wait behind the first row of their key, and which sends have failed.
type unsent struct {
	mu       sync.Mutex
	keys     recent[string]
	retries  recent[failedSend]
	lastSent time.Time
	// Permanent failures since the last report, and the latest of them.
	failures int
	failure  error
}

type failedSend struct {
	topic string
	err   error
	until time.Time // without another attempt by then, the row is no longer ours
}

// Published records rows that this process is about to write, for Flush.
func (d *Dispatcher) Published(recs []*storage.Record) {
	for _, rec := range recs {
		if rec.Key != "" {
			d.unsent.mu.Lock()
			d.unsent.keys.put(rec.ID, rec.Key)
			d.unsent.mu.Unlock()
		}
	}
}

// LastSent returns when the broker last confirmed a message; zero if it never has.
func (d *Dispatcher) LastSent() time.Time {
	d.unsent.mu.Lock()
	defer d.unsent.mu.Unlock()
	return d.unsent.lastSent
}

func (u *unsent) sent(rs []*engine.Row) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lastSent = time.Now()
	for _, r := range rs {
		u.keys.remove(r.ID)
		u.retries.remove(r.ID)
	}
}

func (u *unsent) failed(r *engine.Row, o storage.Outcome, err error) {
	err = fmt.Errorf("message %s of topic %s: %w", r.ID, r.Topic, err)
	u.mu.Lock()
	defer u.mu.Unlock()
	if o.Kind != storage.Fail {
		u.retries.put(r.ID, failedSend{r.Topic, err, time.Now().Add(o.After).Add(untakenSlack)})
		return
	}
	u.keys.remove(r.ID)
	u.retries.remove(r.ID)
	u.failures++
	u.failure = err
}

// forgetUnroutable removes the unroutable rows of the chosen topics.
func (u *unsent) forgetUnroutable(chosen func(topic string) bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id, f := range u.retries.all() {
		if errors.Is(f.err, transport.ErrUnroutable) && chosen(f.topic) {
			u.retries.remove(id)
		}
	}
}

func (u *unsent) byKey() map[string][]storage.ID {
	u.mu.Lock()
	defer u.mu.Unlock()
	ids := map[string][]storage.ID{}
	for id, key := range u.keys.all() {
		ids[key] = append(ids[key], id)
	}
	return ids
}

// report returns an error if messages wait for a retry, or have failed permanently
// since the last report.
func (u *unsent) report() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	var retrying, failed error
	now, n := time.Now(), 0
	for _, f := range u.retries.all() {
		if now.Before(f.until) {
			n++
			retrying = f.err
		}
	}
	if n > 0 {
		retrying = fmt.Errorf("%d waiting for a retry, such as %w", n, retrying)
	}
	if u.failures > 0 {
		failed = fmt.Errorf("%d failed permanently, such as %w", u.failures, u.failure)
	}
	u.failures = 0
	u.failure = nil
	return errors.Join(retrying, failed)
}

// recent is a map that keeps at least its newest maxWatched entries. It needs the
// bound because nothing removes the entry of a row that was rolled back.
type recent[V any] struct{ newer, older map[storage.ID]V }

func (r *recent[V]) put(id storage.ID, v V) {
	if r.newer == nil || len(r.newer) >= maxWatched {
		r.newer, r.older = map[storage.ID]V{}, r.newer
	}
	delete(r.older, id)
	r.newer[id] = v
}

func (r *recent[V]) remove(id storage.ID) {
	delete(r.newer, id)
	delete(r.older, id)
}

func (r *recent[V]) all() iter.Seq2[storage.ID, V] {
	return func(yield func(storage.ID, V) bool) {
		for _, m := range []map[storage.ID]V{r.older, r.newer} {
			for id, v := range m {
				if !yield(id, v) {
					return
				}
			}
		}
	}
}
