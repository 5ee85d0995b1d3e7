package kafka

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/capbus/gocap/transport/internal/broker"
)

// withTopics returns the records whose topic is ready for them, and sets the errors of the others.
func (t *Transport) withTopics(ctx context.Context, records []*outgoing) []*outgoing {
	counts := t.keyCounts(ctx, records)
	unprepared := map[string]bool{} // is true if the topic needs fixKeyPartitions
	for _, r := range records {
		firstKey := r.keyed && t.keys != nil && counts[r.topic] == 0
		if _, ok := t.prepared.Load(r.topic); !ok || firstKey {
			unprepared[r.topic] = unprepared[r.topic] || firstKey
		}
	}
	var failed map[string]error
	if len(unprepared) > 0 {
		failed = t.ensureTopics(ctx, slices.Sorted(maps.Keys(unprepared)))
		maps.DeleteFunc(unprepared, func(name string, _ bool) bool { return failed[name] != nil })
		maps.Copy(failed, t.prepare(ctx, unprepared, counts))
	}
	ready := make([]*outgoing, 0, len(records))
	for _, r := range records {
		if r.keyed {
			r.keyPartitions = counts[r.topic]
		}
		if err := failed[r.topic]; err != nil {
			r.err = err
		} else {
			ready = append(ready, r)
		}
	}
	return ready
}

// prepare checks existing topics before their first record, or first key, for which it sets counts. It returns the errors by name.
func (t *Transport) prepare(ctx context.Context, firstKeys map[string]bool, counts map[string]int) map[string]error {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	topics, describeErr := t.describe(ctx, slices.Collect(maps.Keys(firstKeys)))
	unflushed, settingsErr := t.unflushedTopics(ctx, topics)
	described := map[string]topicInfo{}
	for _, topic := range topics {
		described[topic.name] = topic
	}
	failed := map[string]error{}
	for name, firstKey := range firstKeys {
		topic := described[name]
		err := cmp.Or(describeErr, settingsErr)
		switch {
		case err != nil:
		case len(topic.partitions) == 0:
			err = fmt.Errorf("describe topic %s: %w", name, cmp.Or(topic.err, error(kerr.LeaderNotAvailable)))
		case slices.Contains(unflushed, name) && name != t.patternsTopic(): // which has no messages
			err = errUnflushed(name)
		case firstKey:
			counts[name], err = t.fixKeyPartitions(ctx, topic)
		}
		if err != nil {
			failed[name] = err
		} else {
			t.prepared.Store(name, true)
		}
	}
	return failed
}

// forgetTopic makes the next send create and check a topic again.
func (t *Transport) forgetTopic(name string) {
	t.topics.Delete(name)
	t.prepared.Delete(name)
}
