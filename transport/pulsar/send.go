package pulsar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// trustInterval is how long a sender relies on a subscription that it has seen. The broker tells
// producers nothing when one is deleted, and goes on confirming messages that it then discards.
const trustInterval = time.Second

// A route is what a sender knows about a Pulsar topic.
type route struct {
	partitions []string // full names
	patterns   []string // of the topics that have a subscription
	checked    time.Time

	subscriptions map[topicLayout][]string // that the patterns rest on
	confirmed     time.Time                // when those were last seen
}

// topicLayout is a topic with the number of its partitions, which is 0 if it is not partitioned.
type topicLayout struct {
	name       string
	partitions int
}

func (r *route) takes(topic string) bool { return broker.MatchAny(r.patterns, topic) }

// accepts includes the optional topics, which a Reader or a later subscription can still get.
func (r *route) accepts(topic string, optional map[string]bool) bool {
	return r.takes(topic) || optional[topic] && len(r.partitions) > 0
}

// restOn records the subscriptions of a topic.
func (r *route) restOn(topic string, stats topicStats) {
	if names := stats.subscriptions(); len(names) > 0 {
		layout := topicLayout{name: topic}
		if stats[0].name != topic {
			layout.partitions = len(stats)
		}
		r.subscriptions[layout] = names
	}
}

// Send implements transport.Transport. A message counts as sent once the broker has confirmed
// that its bookies have stored it.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	if err := cmp.Or(t.usable(), ctx.Err()); err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	errs := make([]error, len(msgs))
	byTopic := map[string][]int{}
	for i, m := range msgs {
		if err := t.Validate(m); err != nil {
			errs[i] = broker.Permanent(err)
			continue
		}
		name := t.pulsarTopic(m.Topic)
		byTopic[name] = append(byTopic[name], i)
	}
	concurrently(slices.Collect(maps.Keys(byTopic)), func(name string) error {
		t.sendTo(ctx, name, msgs, byTopic[name], errs)
		return nil
	})
	return errs
}

// sendTo sends the messages with the given indexes to one Pulsar topic, and sets their results.
func (t *Transport) sendTo(ctx context.Context, name string, msgs []*transport.Message, indexes []int, errs []error) {
	optional := map[string]bool{} // has every topic of the messages
	for _, i := range indexes {
		if _, known := optional[msgs[i].Topic]; !known {
			optional[msgs[i].Topic] = transport.IsOptional(ctx, msgs[i].Topic)
		}
	}
	r, err := t.knownRoute(ctx, name)
	// A message is never refused because of the cache.
	if err == nil && (r == nil || slices.ContainsFunc(indexes, func(i int) bool { return !r.accepts(msgs[i].Topic, optional) })) {
		r, err = t.findRoute(ctx, name, optional)
	}
	if err == nil && len(r.patterns) > 0 {
		err = t.requireKeeping(ctx, name)
	}
	if err != nil {
		err = t.sendError(ctx, err)
		for _, i := range indexes {
			errs[i] = err
		}
		return
	}
	byPartition, anyPartition := map[int][]int{}, rand.IntN(max(1, len(r.partitions))) //nolint:gosec // it only spreads the load
	for _, i := range indexes {
		if !r.accepts(msgs[i].Topic, optional) {
			errs[i] = fmt.Errorf("%w: no subscription on %s takes it", transport.ErrUnroutable, t.fullName(name))
			continue
		}
		partition := anyPartition
		if key := key(msgs[i]); key != "" && len(r.partitions) > 1 {
			partition = partitionOf(key, len(r.partitions))
		}
		byPartition[partition] = append(byPartition[partition], i)
	}
	check := t.producerCheck(name, r, optional)
	concurrently(slices.Collect(maps.Keys(byPartition)), func(partition int) error {
		indexes := byPartition[partition]
		encoded := make([]*pulsargo.ProducerMessage, len(indexes))
		for n, i := range indexes {
			encoded[n] = encode(msgs[i])
		}
		for n, err := range t.producers.publish(ctx, r.partitions[partition], encoded, check) {
			if serverCode(err) == codeNoTopic && !r.takes(msgs[indexes[n]].Topic) {
				err = fmt.Errorf("%w: %s does not exist", transport.ErrUnroutable, r.partitions[partition])
			}
			errs[indexes[n]] = err
			if err != nil {
				t.routes.Delete(name) // the topic may have been deleted
			}
		}
		return nil
	})
}

// knownRoute returns nil if the route must be looked up.
func (t *Transport) knownRoute(ctx context.Context, name string) (none *route, _ error) {
	known, ok := t.routes.Load(name)
	if !ok || time.Since(known.(*route).checked) >= t.cfg.RefreshInterval {
		return none, nil
	}
	renewed := *known.(*route)
	if time.Since(renewed.confirmed) < trustInterval {
		return known.(*route), nil
	}
	for topic, names := range renewed.subscriptions {
		stats, err := t.admin.statsOf(ctx, topic.name, topic.partitions)
		if err != nil || slices.ContainsFunc(names, func(name string) bool { return !stats.keeps(name) }) {
			return none, err
		}
	}
	renewed.confirmed = time.Now()
	t.routes.CompareAndSwap(name, known, &renewed)
	return &renewed, nil
}

func (t *Transport) findRoute(ctx context.Context, name string, optional map[string]bool) (r *route, err error) {
	r = &route{checked: time.Now(), patterns: []string{"#"}, subscriptions: map[topicLayout][]string{}}
	if t.admin == nil {
		r.partitions, err = t.conn.partitions(ctx, t.fullName(name))
	} else {
		err = t.inspectRoute(ctx, name, r)
	}
	anyOptional := slices.Contains(slices.Collect(maps.Values(optional)), true)
	if err == nil && anyOptional && len(r.partitions) == 0 { // the namespace may create the topic, and retain its messages
		if r.partitions, err = t.conn.partitions(ctx, t.fullName(name)); serverCode(err) == codeNoTopic {
			err = nil
		}
	}
	if err != nil {
		return nil, err
	}
	if len(r.patterns) > 0 || anyOptional && len(r.partitions) > 0 {
		r.confirmed = time.Now()
		t.routes.Store(name, r)
		t.audit.watch(subscription{topic: name})
	} else {
		t.routes.Delete(name)
	}
	return r, nil
}

func (t *Transport) inspectRoute(ctx context.Context, name string, r *route) error {
	stats, err := t.admin.stats(ctx, name)
	if err != nil {
		return err
	}
	for _, partition := range stats {
		r.partitions = append(r.partitions, t.fullName(partition.name))
	}
	r.restOn(name, stats)
	if len(stats.subscriptions()) == 0 {
		r.patterns = nil
	} else if t.cfg.Topic != "" {
		recorded, err := t.admin.stats(ctx, t.patternsTopic())
		r.restOn(t.patternsTopic(), recorded)
		r.patterns = broker.Union(patternsOf(recorded.subscriptions(), stats.keeps), nil)
		return err
	}
	return nil
}

// producerCheck returns the check for the producers of one send. A producer that is newer than the route
// may have created a deleted topic again, so the route is then looked up once more, for all of them.
func (t *Transport) producerCheck(name string, r *route, optional map[string]bool) producerCheck {
	lookUp := sync.OnceValue(func() error {
		current, err := t.findRoute(t.closed, name, optional)
		if err != nil {
			return err
		}
		for topic := range optional {
			if r.takes(topic) && !current.accepts(topic, optional) {
				return errUnsubscribed
			}
		}
		return nil
	})
	return func(opened time.Time) error {
		if len(r.subscriptions) == 0 || opened.Before(r.checked) {
			return nil
		}
		return lookUp()
	}
}

// sendError tells a problem of one topic, such as a full backlog or a missing permission, from an outage.
func (s *shared) sendError(ctx context.Context, err error) error {
	if isThrottled(err) {
		return broker.Throttled(err)
	}
	if errors.Is(err, errDropsUnread) {
		return broker.Busy(err)
	}
	status := httpStatus(err)
	if serverCode(err) != "" || status >= http.StatusBadRequest || errors.Is(err, errUnconfirmed) || errors.Is(err, errUnsubscribed) {
		if ctx.Err() == nil && s.ping(ctx) == nil {
			if isNotReady(err) {
				err = transientError{err}
			}
			return broker.Busy(err)
		}
	}
	return broker.Unavailable(err)
}
