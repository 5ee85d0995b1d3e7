package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/capbus/gocap/transport"
)

// Backlog implements transport.BacklogCounter with the group's lag on the topics that it may read.
// With Config.Topic, that includes the messages that it will skip.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (int, error) {
	return t.lag(ctx, src, func(partition) bool { return true })
}

// lag adds up the group's lag on the selected partitions.
func (t *Transport) lag(ctx context.Context, src transport.Source, selected func(partition) bool) (int, error) {
	if t.invalid != nil {
		return 0, t.invalid
	}
	topics, err := t.sourceTopics(ctx, src)
	if err != nil {
		return 0, classify(err)
	}
	starts, startsErr := t.listOffsets(ctx, topics, logStart)
	ends, endsErr := t.listOffsets(ctx, topics, logEnd)
	commits, err := t.admin().FetchOffsets(ctx, t.consumerGroup(src.Group))
	if errors.Is(err, kerr.GroupIDNotFound) {
		err = nil
	}
	if err := cmp.Or(startsErr, endsErr, err); err != nil {
		return 0, classify(fmt.Errorf("read the offsets of group %s: %w", src.Group, err))
	}
	var lag int64
	for _, topic := range topics {
		if !topic.readable() {
			continue
		}
		for _, described := range topic.partitions {
			p := partition{topic.name, described.Partition}
			if !selected(p) {
				continue
			}
			start, hasStart := starts[p]
			end, hasEnd := ends[p]
			commit, _ := commits.Lookup(p.topic, p.index)
			if !hasStart || !hasEnd || commit.Err != nil {
				return 0, fmt.Errorf("kafka: the offsets of partition %d of topic %s are not available", p.index, p.topic)
			}
			lag += max(0, end-max(start, commit.At))
		}
	}
	return int(lag), nil
}
