package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Declare implements transport.Declarer. It creates the missing topics. A new group starts
// at the oldest record.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	_, err := t.declare(ctx, src)
	return err
}

func (t *Transport) declare(ctx context.Context, src transport.Source) (names []string, err error) {
	if err := cmp.Or(t.invalid, broker.CheckSource(src)); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	for _, topic := range src.Topics {
		if t.cfg.Topic == "" && transport.IsPattern(topic) {
			continue
		}
		if err := t.checkName(topic); err != nil {
			return nil, err
		}
		if err := t.ensureTopic(ctx, t.kafkaTopic(topic)); err != nil {
			return nil, classify(err)
		}
	}
	if t.cfg.Topic != "" {
		if err := t.storePatterns(ctx, src); err != nil {
			return nil, classify(err)
		}
	}
	if names, err = t.sourceTopics(ctx, src); err != nil {
		return nil, classify(err)
	}
	t.sources.Store(src.Group, src)
	ctx, cancelCheck := context.WithTimeout(ctx, broker.Timeout/2)
	defer cancelCheck()
	err = t.detectLoss(ctx, src.Group, names)
	for tries := 0; isDeleted(err) && tries < 20 && broker.Sleep(ctx, 50*time.Millisecond) == nil; tries++ {
		err = t.detectLoss(ctx, src.Group, names) // a new topic takes a moment to appear in the metadata
	}
	if needsOperator(err) { // a partition without a leader must not stop the others
		return nil, classify(err)
	}
	return names, nil
}

// sourceTopics returns the Kafka topics that a source reads now.
func (t *Transport) sourceTopics(ctx context.Context, src transport.Source) (names []string, _ error) {
	for _, topic := range src.Topics {
		if t.cfg.Topic != "" || !transport.IsPattern(topic) {
			names = append(names, t.kafkaTopic(topic))
		}
	}
	if t.cfg.Topic == "" && slices.ContainsFunc(src.Topics, transport.IsPattern) {
		all, err := t.admin().ListTopics(ctx)
		if err != nil {
			return nil, err
		}
		for name := range all {
			if topic := t.topicOf(name); t.kafkaTopic(topic) == name && broker.MatchAny(src.Topics, topic) {
				names = append(names, name)
				t.topics.Store(name, true)
			}
		}
	}
	return broker.Union(names, nil), nil
}

func (t *Transport) ensureTopic(ctx context.Context, name string) error {
	if _, ok := t.topics.Load(name); ok {
		return nil
	}
	if err := t.createTopic(ctx, name, t.cfg.Partitions, t.cfg.TopicConfigs); err != nil {
		return err
	}
	t.topics.Store(name, true)
	return nil
}

// createTopic needs no permission to create a topic that exists.
func (t *Transport) createTopic(ctx context.Context, name string, partitions int32, settings map[string]string) error {
	listed, err := t.admin().ListTopics(ctx, name)
	if err != nil {
		return fmt.Errorf("topic %s: %w", name, err)
	}
	if topic, ok := listed[name]; ok && topic.Err == nil {
		return nil
	}
	configs := map[string]*string{}
	for setting, value := range settings {
		configs[setting] = &value
	}
	created, err := t.admin().CreateTopic(ctx, partitions, cmp.Or(t.cfg.Replicas, -1), configs, name)
	if errors.Is(err, kerr.InvalidTopicException) {
		return fmt.Errorf("create topic %s: %w %s (names that differ only in dots and underscores collide)", name, err, created.ErrMessage)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("create topic %s: %w %s", name, err, created.ErrMessage)
	}
	return nil
}
