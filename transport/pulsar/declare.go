package pulsar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A subscription is a position on a Pulsar topic, which keeps the messages after it.
type subscription struct{ topic, name string }

// Declare implements transport.Declarer. It creates the missing subscriptions at the oldest
// message that their topics still have. It refuses a topic whose policies drop unread messages,
// unless Config.AllowLoss is set.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	if err := t.checkSource(src); err != nil {
		return err
	}
	err := t.declare(ctx, src, t.audit.beginDeclare(escape(src.Group), t.sourceTopics(src)))
	if err == nil { // only an existing topic shows its policies
		err = t.requireKeepingSource(ctx, src)
	}
	if err != nil {
		t.audit.declareFailed()
	}
	return classify(err)
}

// VerifySource implements transport.SourceVerifier. It checks the policies of the topics that exist.
func (t *Transport) VerifySource(ctx context.Context, src transport.Source) error {
	if err := t.checkSource(src); err != nil {
		return err
	}
	return classify(t.requireKeepingSource(ctx, src))
}

func (t *Transport) requireKeepingSource(ctx context.Context, src transport.Source) error {
	for some := range slices.Chunk(t.sourceTopics(src), maxAdminRequests) {
		if err := cmp.Or(concurrently(some, func(topic string) error { return t.requireKeeping(ctx, topic) })...); err != nil {
			return err
		}
	}
	return nil
}

func (t *Transport) checkSource(src transport.Source) error {
	if err := cmp.Or(t.usable(), broker.CheckSource(src), t.checkName(src.Group)); err != nil {
		return err
	}
	if src.Ordered && t.cfg.DotNetCAP {
		return errors.New("ordered groups are not supported with Config.DotNetCAP")
	}
	for _, topic := range src.Topics {
		if transport.IsPattern(topic) && t.cfg.Topic == "" {
			return fmt.Errorf("the wildcard in %q needs Config.Topic", topic)
		}
		if err := t.checkTopic(topic); err != nil {
			return err
		}
	}
	_, err := t.spellings(src.Topics)
	return err
}

// sourceTopics returns the Pulsar topics that a source reads.
func (t *Transport) sourceTopics(src transport.Source) []string {
	names := make([]string, len(src.Topics))
	for i, topic := range src.Topics {
		names[i] = t.pulsarTopic(topic)
	}
	return broker.Union(names, nil)
}

// declare records the patterns of a source, and creates its missing subscriptions on some Pulsar topics.
func (t *Transport) declare(ctx context.Context, src transport.Source, topics []string) error {
	conn := t.newConnection(broker.Timeout)
	defer conn.close(ctx)
	// The patterns come first, or other instances of the group could skip what they match.
	if t.cfg.Topic != "" {
		if err := t.declarePatterns(ctx, conn, src); err != nil {
			return err
		}
	}
	declaredEarlier := t.sourceTopics(transport.Source{Topics: src.Declared})
	subscribe := func(topic string) error {
		s := subscription{topic, escape(src.Group)}
		exists, err := t.exists(ctx, s, slices.Contains(declaredEarlier, topic))
		if err == nil && !exists {
			err = t.create(ctx, conn, s, src.Ordered)
		}
		if err == nil {
			t.audit.watch(s)
		}
		return err
	}
	for some := range slices.Chunk(topics, maxAdminRequests) { // more requests would spend their timeout in a queue
		if err := cmp.Or(concurrently(some, subscribe)...); err != nil {
			return err
		}
	}
	return nil
}

func (t *Transport) declarePatterns(ctx context.Context, conn *connection, src transport.Source) error {
	stats, err := t.admin.stats(ctx, t.patternsTopic())
	if err != nil {
		return err
	}
	return cmp.Or(concurrently(src.Topics, func(pattern string) error {
		if s := (subscription{t.patternsTopic(), patternSubscription(src.Group, pattern)}); !stats.keeps(s.name) {
			return t.create(ctx, conn, s, false)
		}
		return nil
	})...)
}

// exists reports false if it cannot tell for lack of the admin API.
func (t *Transport) exists(ctx context.Context, s subscription, declaredEarlier bool) (bool, error) {
	if t.admin == nil {
		return false, nil
	}
	partitions, known := t.audit.expected(s.topic)[s]
	stats, err := t.admin.stats(ctx, s.topic)
	if err == nil && (known || declaredEarlier) {
		t.audit.checkSubscription(ctx, s, partitions, stats)
	}
	t.audit.observe(s, stats)
	return stats.keeps(s.name), err
}

// create subscribes, and closes the consumer at once. The broker takes back what it has prefetched.
func (t *Transport) create(ctx context.Context, conn *connection, s subscription, ordered bool) error {
	_, err := call(ctx, conn, func(client pulsargo.Client) (pulsargo.Consumer, error) {
		consumer, err := client.Subscribe(consumerOptions(t.fullName(s.topic), s.name, ordered))
		if err == nil {
			consumer.Close()
		}
		return consumer, err
	})
	if err != nil && serverCode(err) != codeOtherType { // which only an existing subscription has
		return fmt.Errorf("subscribe to %s: %w", s.topic, err)
	}
	return nil
}

func consumerOptions(topic, name string, ordered bool) pulsargo.ConsumerOptions {
	options := pulsargo.ConsumerOptions{
		Topic: topic, SubscriptionName: name, Type: pulsargo.Shared, ReceiverQueueSize: 1,
		SubscriptionInitialPosition: pulsargo.SubscriptionPositionEarliest,
		// Otherwise one unacknowledged message brings its whole batch back.
		EnableBatchIndexAcknowledgment: true,
		// The receiver batches acknowledgements itself.
		AckWithResponse: true, AckGroupingOptions: &pulsargo.AckGroupingOptions{MaxSize: 1},
		AutoDiscoveryPeriod: never,
	}
	if ordered {
		options.Type = pulsargo.KeyShared
	}
	return options
}
