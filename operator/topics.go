package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Topic is who publishes a topic, and who subscribes to it.
type Topic struct {
	Name       string `json:"name"` // a pattern if no known topic matches a subscription
	Publishers []Link `json:"publishers"`
	// Subscribers is empty if none of the services that could be read subscribes to the topic.
	Subscribers []Link `json:"subscribers"`
}

// Link connects a topic to a service's outbox, or to one of its groups.
type Link struct {
	Service string `json:"service,omitempty"`
	Group   string `json:"group,omitempty"`
	// Failed and Retrying count the topic's messages there, up to MaxGrouped per box.
	Failed   Amount `json:"failed"`
	Retrying Amount `json:"retrying"`
	// Parked counts the group's parked messages, of whatever topic.
	Parked int `json:"parked,omitempty"`
	// Running reports whether an instance has the subscription. It is unset for publishers.
	Running bool `json:"running,omitempty"`
}

// topicLink is a Link of a topic, or of a subscription's pattern.
type topicLink struct {
	Link

	topic        string
	subscription bool // topic may be a pattern
}

// Topics returns a map of the services, sorted by topic. It draws on what instances have reported
// in the last 15 days, on the messages that have not succeeded, and on the newest others.
func (s Services) Topics(ctx context.Context) (topics []Topic, failed []ServiceError) {
	found, failed := Each(ctx, s, func(ctx context.Context, o *Operator) ([]topicLink, error) { return o.links(ctx) })
	links := slices.Concat(found...)
	byName := map[string]*Topic{}
	for _, l := range links {
		if !l.subscription || !transport.IsPattern(l.topic) {
			byName[l.topic] = &Topic{Name: l.topic, Publishers: []Link{}, Subscribers: []Link{}}
		}
	}
	known := slices.Collect(maps.Keys(byName))
	for _, l := range links {
		names := []string{l.topic}
		if l.subscription {
			names = slices.DeleteFunc(slices.Clone(known), func(name string) bool { return !transport.Match(l.topic, name) })
		}
		if len(names) == 0 {
			names = []string{l.topic}
			byName[l.topic] = cmp.Or(byName[l.topic], &Topic{Name: l.topic, Publishers: []Link{}})
		}
		for _, name := range names {
			byName[name].add(l.Link)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		topics = append(topics, *byName[name])
	}
	return topics, failed
}

func (t *Topic) add(l Link) {
	links := &t.Subscribers
	if l.Group == "" {
		links = &t.Publishers
	}
	i := slices.IndexFunc(*links, func(have Link) bool { return have.Service == l.Service && have.Group == l.Group })
	if i < 0 {
		*links = append(*links, l)
		return
	}
	sum := &(*links)[i]
	sum.Failed = sum.Failed.Plus(l.Failed)
	sum.Retrying = sum.Retrying.Plus(l.Retrying)
	sum.Parked = max(sum.Parked, l.Parked)
	sum.Running = sum.Running || l.Running
}

// Plus returns the sum of two amounts.
func (a Amount) Plus(b Amount) Amount {
	return Amount{Count: a.Count + b.Count, More: a.More || b.More}
}

// links returns what one service publishes and receives, with repetitions.
func (o *Operator) links(ctx context.Context) (links []topicLink, err error) {
	const sample = 200
	instances, err := o.Instances(ctx)
	if err != nil {
		return nil, err
	}
	instances = WithoutSilent(instances)
	seen := map[topicLink]bool{}
	add := func(topic string, l Link) {
		l.Service = o.service
		if link := (topicLink{l, topic, l.Running}); !seen[link] {
			seen[link] = true
			links = append(links, link)
		}
	}
	for _, in := range instances {
		for _, topic := range in.Publishes {
			add(topic, Link{})
		}
		for _, s := range slices.DeleteFunc(slices.Clone(in.Subscriptions), Subscription.forwardsToShards) {
			l := Link{Group: s.Group, Running: true}
			if i := slices.IndexFunc(in.Queues, func(q QueueDepth) bool { return q.Group == s.Group }); i >= 0 {
				l.Parked = in.Queues[i].Parked
			}
			add(s.Topic, l)
		}
	}
	for _, box := range []Box{Published, Received} {
		newest, listErr := o.list(ctx, Filter{Box: box}, storage.Page{Limit: sample})
		counts, err := o.store.Count(ctx, storage.CountQuery{Box: box, Most: MaxGrouped, TimeLimit: o.scanTime, SkipSucceeded: true, SkipWithdrawn: true})
		if err := errors.Join(listErr, err); err != nil {
			return nil, fmt.Errorf("topics: %w", err)
		}
		for _, row := range newest.Rows {
			add(row.Topic, Link{Group: row.Group})
		}
		for _, line := range counts.Lines {
			var b Backlog
			*b.amount(line.State) = Amount{line.Rows, slices.ContainsFunc(counts.States, func(c storage.StateCount) bool { return c.State == line.State && c.More })}
			add(line.Topic, Link{Group: line.Group, Failed: b.Failed, Retrying: b.Retrying})
		}
	}
	defined, err := o.readDefinitions(ctx)
	if err != nil {
		return nil, fmt.Errorf("topics: %w", err)
	}
	links = slices.DeleteFunc(links, func(l topicLink) bool { return !l.Running && defined.drops(l.Group, l.topic) }) // its rows outlast a removal
	remembered, err := o.rememberedLinks(ctx, instances)
	return append(links, remembered...), err
}
