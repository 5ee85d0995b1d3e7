package metadata

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// The kinds of entries that outlive the instances of a service. They are part of the stored format.
const (
	KnownGroups = "known-group" // a KnownGroup
	KnownTopics = "known-topic" // the name of a published topic
)

const (
	topologyRetention = 15 * 24 * time.Hour
	topologyRefresh   = time.Hour
)

// KnownGroup is a group as an instance last had it.
type KnownGroup struct {
	Name        string   `json:"name"`
	Version     string   `json:"version"`
	Instance    string   `json:"instance"`
	Topics      []string `json:"topics"` // may be patterns
	BrokerRetry bool     `json:"broker_retry,omitempty"`
	Program     string   `json:"program,omitempty"`
	// Forwards means that the group's subscription is the ShardForwarder.
	Forwards bool `json:"forwards,omitempty"`
	// Handlers is empty for a group that only relays messages, and in entries of 0.11.0 or earlier.
	Handlers []KnownHandler `json:"handlers,omitempty"`
}

// KnownHandler is a subscription of a KnownGroup, with one of its topics.
type KnownHandler struct {
	Name  string `json:"name"`
	Topic string `json:"topic"`
	Code  string `json:"code"` // a digest of the names of its functions
}

// Topology records what an instance subscribes to and publishes. It is not safe for concurrent use.
type Topology struct {
	store     storage.Storage
	groups    map[string]KnownGroup
	retention Retention
	written   map[storage.ID]time.Time
}

// NewTopology returns a Topology without groups.
func NewTopology(store storage.Storage) *Topology {
	return &Topology{store: store, groups: map[string]KnownGroup{}, written: map[storage.ID]time.Time{}}
}

// Subscribe adds a topic to a group, and the group's Handlers to those that it has.
func (t *Topology) Subscribe(g KnownGroup, topic string) {
	g.Topics = t.groups[g.Name].Topics
	g.Topics = append(g.Topics, topic)
	g.Handlers = append(t.groups[g.Name].Handlers, g.Handlers...)
	t.groups[g.Name] = g
}

// Flush stores the retention, groups and published topics that it has not stored recently.
func (t *Topology) Flush(ctx context.Context, published []string) error {
	if err := t.flushRetention(ctx); err != nil {
		return err
	}
	for _, g := range t.groups {
		if err := refresh(ctx, t, KnownGroups, ids.Derived(g.Version, g.Name), g); err != nil {
			return err
		}
	}
	for _, topic := range published {
		if err := refresh(ctx, t, KnownTopics, ids.Derived(topic), topic); err != nil {
			return err
		}
	}
	return nil
}

// ForgetGroup deletes the KnownGroup of a group that has no subscription left.
func ForgetGroup(ctx context.Context, store storage.Metadata, version, group string) error {
	return store.DeleteEntry(ctx, KnownGroups, storage.ID(ids.Derived(version, group)).String())
}

func refresh[T any](ctx context.Context, t *Topology, kind string, id storage.ID, value T) error {
	if time.Since(t.written[id]) < topologyRefresh {
		return nil
	}
	err := Open[T](t.store, kind).Put(ctx, id.String(), value, topologyRetention)
	if err == nil {
		t.written[id] = time.Now()
	}
	return err
}
