package kafka

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// flushMessages is the topic setting with whose value 1 a broker writes records to the disk before it confirms them.
const flushMessages = "flush.messages"

func (i topicInfo) hasOneCopy() bool {
	return slices.ContainsFunc(i.partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return len(p.Replicas) == 1 })
}

// unflushedTopics returns the topics that lose confirmed records in a power failure of one broker. It leaves out
// those whose setting the user may not read, or the broker does not have.
func (t *Transport) unflushedTopics(ctx context.Context, topics []topicInfo) ([]string, error) {
	var names []string
	for _, topic := range topics {
		if topic.hasOneCopy() {
			names = append(names, topic.name)
		}
	}
	if t.cfg.AllowLoss || len(names) == 0 {
		return nil, nil
	}
	settings, err := t.settings(ctx, kmsg.ConfigResourceTypeTopic, names, []string{flushMessages})
	if err != nil && !needsOperator(err) && !t.lacksRequest(ctx, kmsg.DescribeConfigs) {
		return nil, fmt.Errorf("read the setting %s: %w", flushMessages, err)
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool {
		value, known := settings[name][flushMessages]
		return !known || value == "1"
	}), nil
}

// requireFlush refuses a source that names an unflushed topic. What a wildcard matches may belong to
// anyone, and is left to its publishers.
func (w *groupWatch) requireFlush(ctx context.Context, topics []topicInfo) error {
	named := slices.DeleteFunc(slices.Clone(topics), func(topic topicInfo) bool { return !w.names(topic.name) })
	unflushed, err := w.transport.unflushedTopics(ctx, named)
	if err != nil || len(unflushed) == 0 {
		return classify(err)
	}
	return fmt.Errorf("kafka: %w", errUnflushed(unflushed...))
}

func errUnflushed(names ...string) error {
	return fmt.Errorf("a power failure would lose confirmed messages of the topics %q, which have one replica and are not flushed; for each, run "+
		"kafka-configs --bootstrap-server BROKER --alter --entity-type topics --entity-name TOPIC --add-config flush.messages=1, "+
		"or add replicas; to accept the loss, set kafka.Config.AllowLoss", names)
}
