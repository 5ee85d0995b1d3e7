package kafka

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport"
)

// By Kafka's rule, a new partition moves keys. A group that is behind then reads a key's new records beside
// its old ones. So a publisher keeps dividing its keys among the partitions that the topic had at first.

// keyPartitioner is franz-go's default partitioner, limited for keys to the first partitions of each topic.
type keyPartitioner struct {
	counts sync.Map // publisherTopic to the number of those partitions
}

// publisherTopic has the note, because buses with different databases can share a transport, as shards do.
type publisherTopic struct {
	note  transport.Note
	topic string
}

// keyPartitionsKey gives the partitioner the number of partitions for a record's key, in Record.Context.
type keyPartitionsKey struct{}

// newRecord returns the record for an attempt.
func (o *outgoing) newRecord(ctx context.Context) *kgo.Record {
	r := o.encode()
	r.Context = ctx
	if o.keyPartitions > 0 {
		r.Context = context.WithValue(ctx, keyPartitionsKey{}, o.keyPartitions)
	}
	return r
}

// countNote returns the publisher's note of a topic, or nil. It is a stored format.
func countNote(ctx context.Context, topic string) transport.Note {
	return transport.SenderNote(ctx, "kafka key-partitions "+topic)
}

func publisherTopicOf(ctx context.Context, topic string) publisherTopic {
	if note := countNote(ctx, topic); reflect.ValueOf(note).Comparable() {
		return publisherTopic{note, topic}
	}
	return publisherTopic{topic: topic}
}

// hasOtherProducers reports whether the configuration is that of adopted topics, whose producers all follow Kafka's rule.
func (c Config) hasOtherProducers() bool {
	return c.DotNetCAP || c.KeyHash != "" || len(c.Groups) > 0
}

// count returns 0 if fixKeyPartitions must be called before the publisher sends a key to a topic.
func (k *keyPartitioner) count(ctx context.Context, topic string) int {
	value, _ := k.counts.Load(publisherTopicOf(ctx, topic))
	n, _ := value.(int)
	return n
}

// forget makes each publisher compare its number with the topic again.
func (k *keyPartitioner) forget(topic string) {
	for key := range k.counts.Range {
		if key.(publisherTopic).topic == topic {
			k.counts.Delete(key)
		}
	}
}

// ForTopic implements kgo.Partitioner.
func (k *keyPartitioner) ForTopic(topic string) kgo.TopicPartitioner {
	const adaptive, byKey = true, true
	usual := kgo.UniformBytesPartitioner(64<<10, adaptive, byKey, nil).ForTopic(topic)
	return topicKeyPartitioner{usual.(kgo.TopicBackupPartitioner), k}
}

type topicKeyPartitioner struct {
	kgo.TopicBackupPartitioner

	keys *keyPartitioner
}

// PartitionByBackup implements kgo.TopicBackupPartitioner. If the producer knows too few partitions, its metadata
// is old, or the topic was created again. A record for one of the others then fails, and is sent again.
func (p topicKeyPartitioner) PartitionByBackup(r *kgo.Record, n int, backup kgo.TopicBackupIter) int {
	var count int
	if r.Context != nil {
		count, _ = r.Context.Value(keyPartitionsKey{}).(int)
	}
	if count > n {
		p.keys.forget(r.Topic)
	}
	return p.TopicBackupPartitioner.PartitionByBackup(r, cmp.Or(count, n), backup)
}

// keyCounts returns the result of count for each topic to which the records bring a key.
func (t *Transport) keyCounts(ctx context.Context, records []*outgoing) map[string]int {
	counts := map[string]int{}
	for _, r := range records {
		if _, asked := counts[r.topic]; r.keyed && !asked && t.keys != nil {
			counts[r.topic] = t.keys.count(ctx, r.topic)
		}
	}
	return counts
}

// fixKeyPartitions reads the publisher's number for a topic, or stores it.
func (t *Transport) fixKeyPartitions(ctx context.Context, topic topicInfo) (int, error) {
	present := len(topic.partitions)
	wanted := int(t.cfg.KeyPartitions[topic.name])
	if wanted > present {
		return 0, fmt.Errorf("topic %s has %d partitions, but kafka.Config.KeyPartitions needs %d; add them with kafka-topics --alter", topic.name, present, wanted)
	}
	note := countNote(ctx, topic.name)
	stored, err := readCount(ctx, note)
	if err != nil {
		return 0, fmt.Errorf("read the number of partitions for the keys of topic %s: %w", topic.name, err)
	}
	count := min(present, cmp.Or(max(stored, wanted), present)) // a topic that was created again can be smaller
	if note != nil && count != stored {
		if err := note.Write(ctx, []byte(strconv.Itoa(count))); err != nil {
			return 0, fmt.Errorf("store the number of partitions for the keys of topic %s: %w", topic.name, err)
		}
	}
	t.keys.counts.Store(publisherTopicOf(ctx, topic.name), count)
	return count, nil
}

// readCount returns 0 if there is no number.
func readCount(ctx context.Context, note transport.Note) (int, error) {
	if note == nil {
		return 0, nil
	}
	value, err := note.Read(ctx)
	if err != nil || len(value) == 0 {
		return 0, err
	}
	return strconv.Atoi(string(value))
}

// noteKeyPartitions tells an operator why added partitions get no keys.
func (t *Transport) noteKeyPartitions(topic topicInfo, settings findings) {
	if t.keys == nil {
		return
	}
	count := len(topic.partitions)
	for key, value := range t.keys.counts.Range {
		if key.(publisherTopic).topic == topic.name {
			count = min(count, value.(int))
		}
	}
	if count < len(topic.partitions) {
		settings.add(fmt.Sprintf("keys stay in %d of %d partitions to keep their order; to use the others, see docs/kafka.md#order", count, len(topic.partitions)), topic.name)
	}
}
