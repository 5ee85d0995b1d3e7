package kafka

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport"
)

// By Kafka's rule, a new partition moves keys. A group that is behind then reads a key's new records beside
// its old ones. So a publisher keeps dividing its keys among the partitions that the topic had at first.

// keyPartitioner is franz-go's default partitioner, limited for keys to the first partitions of each topic.
type keyPartitioner struct {
	counts sync.Map // name of a Kafka topic to the number of those partitions
}

// hasOtherProducers reports whether the configuration is that of adopted topics, whose producers all follow Kafka's rule.
func (c Config) hasOtherProducers() bool {
	return c.DotNetCAP || c.KeyHash != "" || len(c.Groups) > 0
}

func (k *keyPartitioner) count(topic string) (n int, known bool) {
	value, _ := k.counts.Load(topic)
	n, known = value.(int)
	return n, known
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

// PartitionByBackup implements kgo.TopicBackupPartitioner.
func (p topicKeyPartitioner) PartitionByBackup(r *kgo.Record, n int, backup kgo.TopicBackupIter) int {
	if r.Key != nil {
		count, _ := p.keys.count(r.Topic)
		n = min(n, cmp.Or(count, n)) // a topic that was created again can be smaller
	}
	return p.TopicBackupPartitioner.PartitionByBackup(r, n, backup)
}

// lacksKeyPartitions reports whether fixKeyPartitions must be called before a key is sent to a topic.
func (t *Transport) lacksKeyPartitions(topic string) bool {
	if t.keys == nil {
		return false
	}
	_, known := t.keys.count(topic)
	return !known
}

// fixKeyPartitions reads the publisher's number for a topic, or stores it. The note is a stored format.
func (t *Transport) fixKeyPartitions(ctx context.Context, topic topicInfo) error {
	present := len(topic.partitions)
	wanted := int(t.cfg.KeyPartitions[topic.name])
	if wanted > present {
		return fmt.Errorf("topic %s has %d partitions, but kafka.Config.KeyPartitions needs %d; add them with kafka-topics --alter", topic.name, present, wanted)
	}
	note := transport.SenderNote(ctx, "kafka key-partitions "+topic.name)
	stored, err := readCount(ctx, note)
	if err != nil {
		return fmt.Errorf("read the number of partitions for the keys of topic %s: %w", topic.name, err)
	}
	count := min(present, cmp.Or(max(stored, wanted), present))
	if note != nil && count != stored {
		if err := note.Write(ctx, []byte(strconv.Itoa(count))); err != nil {
			return fmt.Errorf("store the number of partitions for the keys of topic %s: %w", topic.name, err)
		}
	}
	t.keys.counts.Store(topic.name, count)
	return nil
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
	if count, known := t.keys.count(topic.name); known && count < len(topic.partitions) {
		settings.add(fmt.Sprintf("keys stay in %d of %d partitions to keep their order; to use the others, see docs/kafka.md#order", count, len(topic.partitions)), topic.name)
	}
}
