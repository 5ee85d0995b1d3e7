package kafka

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/transport/internal/broker"
)

// router finds the partitions and leaders for directProducer, with the client's partitioner.
type router struct {
	transport   *Transport
	partitioner kgo.Partitioner
	topics      sync.Map // name to describedTopic
}

type describedTopic struct {
	topicInfo // its partitions are sorted

	at time.Time
}

func newRouter(t *Transport) *router {
	partitioner, _ := t.client.OptValue(kgo.RecordPartitioner).(kgo.Partitioner)
	return &router{transport: t, partitioner: partitioner}
}

func (r *router) forget(topic string) { r.topics.Delete(topic) }

// route sets the partition and the leader of each record, or fails it.
func (r *router) route(ctx context.Context, records []*directRecord) {
	partitioners := map[string]kgo.TopicPartitioner{}
	for _, d := range records {
		if partitioners[d.topic] == nil {
			partitioners[d.topic] = r.partitioner.ForTopic(d.topic)
		}
	}
	topics, failure := r.describe(ctx, slices.Collect(maps.Keys(partitioners)))
	for _, d := range records {
		topic := topics[d.topic]
		err := topic.err
		if err == nil && len(topic.partitions) == 0 {
			err = cmp.Or(failure, error(kerr.LeaderNotAvailable))
		}
		if err == nil {
			err = d.assign(partitioners[d.topic], topic.partitions)
		}
		if err != nil {
			d.done = true
			d.result = err
			r.forget(d.topic)
		}
	}
}

// describe asks about the topics that are unknown or due for a refresh. If that fails, it still
// returns what it knew.
func (r *router) describe(ctx context.Context, names []string) (map[string]topicInfo, error) {
	topics := make(map[string]topicInfo, len(names))
	var due []string
	for _, name := range names {
		value, _ := r.topics.Load(name)
		known, _ := value.(describedTopic)
		topics[name] = known.topicInfo
		if time.Since(known.at) >= r.transport.cfg.RefreshInterval {
			due = append(due, name)
		}
	}
	if len(due) == 0 {
		return topics, nil
	}
	return topics, broker.Within(ctx, func(ctx context.Context) error {
		discover(ctx, r.transport.client)
		described, err := r.transport.describe(ctx, due)
		for _, topic := range described {
			slices.SortFunc(topic.partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return cmp.Compare(a.Partition, b.Partition) })
			topics[topic.name] = topic
			r.topics.Store(topic.name, describedTopic{topic, time.Now()})
		}
		return err
	})
}

// assign chooses a partition as Client.Produce does.
func (d *directRecord) assign(partitioner kgo.TopicPartitioner, partitions []kmsg.MetadataResponseTopicPartition) error {
	leaderless := func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader < 0 }
	if !partitioner.RequiresConsistency(d.record) && slices.ContainsFunc(partitions, leaderless) {
		if led := slices.DeleteFunc(slices.Clone(partitions), leaderless); len(led) > 0 {
			partitions = led
		}
	}
	var choice int
	if byBackup, ok := partitioner.(kgo.TopicBackupPartitioner); ok {
		choice = byBackup.PartitionByBackup(d.record, len(partitions), new(emptyBuffers(len(partitions))))
	} else {
		choice = partitioner.Partition(d.record, len(partitions))
	}
	if choice < 0 || choice >= len(partitions) {
		return fmt.Errorf("the partitioner chose %d of %d partitions", choice, len(partitions))
	}
	d.record.Partition = partitions[choice].Partition
	d.leader = partitions[choice].Leader
	if d.leader < 0 {
		return fmt.Errorf("partition %d has no leader: %w", d.record.Partition, kerr.LeaderNotAvailable)
	}
	return nil
}

// emptyBuffers is a kgo.TopicBackupIter over that many partitions, none with waiting records.
type emptyBuffers int

func (e *emptyBuffers) Next() (int, int64) {
	*e--
	return int(*e), 0
}

func (e *emptyBuffers) Rem() int { return int(*e) }
