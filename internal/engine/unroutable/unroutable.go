// Package unroutable decides which outbox messages need a subscriber, and counts those that wait
// behind one that has none.
package unroutable

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// These begin the lines of the log about a topic without a subscriber.
const (
	KeptLog     = "message is unroutable; kept in the outbox for retry"
	BlockageLog = "messages wait behind a topic that has no subscriber"
)

// These limits bound the memory, and the rows that one count reads.
const maxKeys, maxRows = 500, 5000

// Tracker remembers the ordering keys whose first message is unroutable. It is safe for concurrent
// use. A nil Tracker allows no topic and remembers nothing.
type Tracker struct {
	// Prefix and Optional are Options.TopicNamePrefix and Options.OptionalTopics.
	Prefix   string
	Optional []string

	mu    sync.Mutex
	heads map[*engine.Lease]map[string]head // by ordering key
}

type head struct {
	id    storage.ID
	topic string
}

// Blockage converts to operator.Blockage.
type Blockage struct {
	Topic   string
	Waiting int
	More    bool
}

// Allows reports whether the messages of a topic count as sent without a subscriber.
func (t *Tracker) Allows(topic string) bool {
	if t == nil {
		return false
	}
	if t.Prefix != "" {
		topic = strings.TrimPrefix(topic, t.Prefix+".")
	}
	return slices.ContainsFunc(t.Optional, func(pattern string) bool { return transport.Match(pattern, topic) })
}

// Add notes a row that stays in the outbox because it is unroutable.
func (t *Tracker) Add(r *engine.Row) {
	if t == nil || r.Key == "" {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.heads == nil {
		t.heads = map[*engine.Lease]map[string]head{}
	}
	if t.heads[r.Lease] == nil {
		t.heads[r.Lease] = map[string]head{}
	}
	if heads := t.heads[r.Lease]; len(heads) < maxKeys {
		heads[r.Key] = head{r.ID, r.Topic}
	}
}

// Count returns the topics behind which messages wait, by name. It runs no query unless a key is noted.
func (t *Tracker) Count(ctx context.Context) ([]Blockage, error) {
	byTopic := map[string]Blockage{}
	for lease, heads := range t.snapshot() {
		depth := maxRows / len(heads)
		rows, err := lease.Heads(ctx, storage.HeadQuery{Keys: slices.Collect(maps.Keys(heads)), Depth: depth})
		if err != nil {
			return nil, err
		}
		counts := map[string]int{} // of the keys that still have their noted row
		for _, r := range rows {
			if counts[r.Key] > 0 || r.ID == heads[r.Key].id && r.Owner == lease.Number() {
				counts[r.Key]++
			}
		}
		full := len(heads) == maxKeys
		for key, h := range heads {
			if n, b := counts[key], byTopic[h.topic]; n > 1 {
				byTopic[h.topic] = Blockage{h.topic, b.Waiting + n - 1, b.More || full || n == depth}
			} else if n == 0 || full { // a key that blocks nothing makes room, until its next retry
				t.forget(lease, key, h)
			}
		}
	}
	return slices.SortedFunc(maps.Values(byTopic), func(a, b Blockage) int { return strings.Compare(a.Topic, b.Topic) }), nil
}

func (t *Tracker) snapshot() map[*engine.Lease]map[string]head {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[*engine.Lease]map[string]head{}
	for lease, heads := range t.heads {
		if lease.Over() || len(heads) == 0 {
			delete(t.heads, lease)
		} else {
			all[lease] = maps.Clone(heads)
		}
	}
	return all
}

func (t *Tracker) forget(lease *engine.Lease, key string, h head) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.heads[lease][key] == h {
		delete(t.heads[lease], key)
	}
}
