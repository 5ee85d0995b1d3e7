package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// With Config.Topic, a receiver skips the records of other topics. During a deployment it
// must not skip those that only newer instances subscribe to, so all patterns of all groups
// are kept as the keys of a compacted topic.

func (t *Transport) patternsTopic() string {
	return t.cfg.Prefix + reservedPrefix + t.cfg.Topic + "--patterns"
}

func patternKey(group, pattern string) string { return group + "\x00" + pattern }

func (t *Transport) storePatterns(ctx context.Context, src transport.Source) error {
	return t.writePatterns(ctx, src, []byte{})
}

// Unbind removes topics from a group that reads Config.Topic, whose receivers then skip their messages.
// Starting a bus only adds topics. Call it after the last instance with such a subscription has stopped.
// The group is the full name ("billing.v1"), and each topic is the pattern of a subscription. An unknown
// topic is ignored, and an unknown group returns ErrNoGroup. Without Config.Topic it does nothing,
// because a group then reads only its own topics.
func (t *Transport) Unbind(ctx context.Context, group string, topics ...string) error {
	if t.invalid != nil || t.cfg.Topic == "" {
		return t.invalid
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	return broker.InVersionOf(group, ErrNoGroup, func(version string) error {
		return t.ForVersion(version).(*Transport).unbind(ctx, group, topics)
	})
}

func (t *Transport) unbind(ctx context.Context, group string, topics []string) error {
	reader := patternReader{transport: t, admin: t.admin(), group: group}
	known, err := reader.read(ctx)
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition) || err == nil && len(known) == 0:
		return ErrNoGroup
	case err != nil:
		return classify(err)
	}
	return t.writePatterns(ctx, transport.Source{Group: group, Topics: topics}, nil)
}

// writePatterns removes the patterns if value is nil.
func (t *Transport) writePatterns(ctx context.Context, src transport.Source, value []byte) error {
	name := t.patternsTopic()
	t.forgetTopic(name) // it may have been deleted since it was last written
	records := make([]*outgoing, len(src.Topics))
	for i, pattern := range src.Topics {
		records[i] = &outgoing{topic: name, encode: func() *kgo.Record {
			return &kgo.Record{Topic: name, Key: []byte(patternKey(src.Group, pattern)), Value: value}
		}}
	}
	t.store(ctx, records)
	for _, r := range records {
		if r.err != nil {
			return r.err
		}
	}
	return nil
}

// patternReader follows the patterns of one group.
type patternReader struct {
	transport *Transport
	// admin is on the group's own client. Concurrent requests on the shared one also go to the
	// addresses in Config.Brokers, which may be down.
	admin    *kadm.Client
	group    string
	topicID  kadm.TopicID // that offset refers to
	offset   int64
	patterns []string
}

// read returns all patterns that were stored before the call.
func (p *patternReader) read(ctx context.Context) ([]string, error) {
	name := p.transport.patternsTopic()
	ends, err := p.admin.ListEndOffsets(ctx, name)
	if err := cmp.Or(err, ends.Error()); err != nil {
		return nil, err
	}
	topics, err := p.admin.ListTopics(ctx, name)
	if err != nil {
		return nil, err
	}
	end := ends[name][0].Offset
	if id := topics[name].ID; id != p.topicID || end < p.offset { // brokers before 2.8 have no topic ids
		p.topicID = id
		p.offset = 0
	}
	if p.offset >= end {
		return p.patterns, nil
	}
	client, err := p.transport.cfg.newClient()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	discover(ctx, client)
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{name: {0: kgo.NewOffset().At(p.offset)}})
	for p.offset < end {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); isDenied(err) {
			return nil, fmt.Errorf("read topic %s: %w (grant Read)", name, err)
		} else if err != nil {
			return nil, err
		}
		for r := range fetches.RecordsAll() {
			if pattern, ok := strings.CutPrefix(string(r.Key), patternKey(p.group, "")); ok {
				p.patterns = broker.Union(p.patterns, []string{pattern})
				if r.Value == nil {
					p.patterns = slices.DeleteFunc(p.patterns, func(known string) bool { return known == pattern })
				}
			}
			p.offset = r.Offset + 1
		}
	}
	return p.patterns, nil
}
