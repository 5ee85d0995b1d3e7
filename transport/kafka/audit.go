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

	"github.com/capbus/gocap/transport"
)

type groupPartition struct {
	group string
	partition
}

// Audit implements transport.Auditor, for the topics that this transport has used.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	return t.auditor.Audit(ctx, t.inspect)
}

func (t *Transport) inspect(ctx context.Context) ([]string, error) {
	for _, value := range t.sources.Range {
		src := value.(transport.Source)
		names, err := t.sourceTopics(ctx, src)
		if err := cmp.Or(err, t.detectLoss(ctx, src.Group, names)); err != nil {
			return nil, err
		}
	}
	var names []string
	for name := range t.topics.Range {
		names = append(names, name.(string))
	}
	if len(names) == 0 {
		return nil, nil
	}
	configs, err := t.admin().DescribeTopicConfigs(ctx, names...)
	affected := map[string][]string{}
	for _, topic := range configs {
		err = cmp.Or(err, topic.Err)
		for _, setting := range topic.Configs {
			if effect := risk(setting.Key, setting.MaybeValue()); effect != "" {
				text := fmt.Sprintf("with %s=%s, %s", setting.Key, setting.MaybeValue(), effect)
				affected[text] = append(affected[text], topic.Name)
			}
		}
	}
	var risks []string
	for text, topics := range affected {
		which := slices.Min(topics)
		if len(topics) > 1 {
			which += fmt.Sprintf(" and %d more", len(topics)-1)
		}
		risks = append(risks, fmt.Sprintf("%s (topic %s)", text, which))
	}
	slices.Sort(risks)
	return risks, err
}

// risk describes how a topic setting can lose messages, or returns "".
func risk(name, value string) string {
	switch {
	case name == "min.insync.replicas" && value == "1":
		return "the failure of one Kafka broker can lose confirmed messages"
	case name == "unclean.leader.election.enable" && value == "true":
		return "a Kafka failover can lose confirmed messages"
	case name == "cleanup.policy" && strings.Contains(value, "compact"):
		return "Kafka keeps only the latest message of each key"
	case (name == "retention.ms" || name == "retention.bytes") && value != "-1":
		return "Kafka deletes old messages even if they are unread"
	}
	return ""
}

// detectLoss reports the partitions whose log starts after the group's position.
func (t *Transport) detectLoss(ctx context.Context, group string, names []string) error {
	if len(names) == 0 {
		return nil
	}
	starts, err := t.admin().ListStartOffsets(ctx, names...)
	if err != nil {
		return err
	}
	commits, err := t.admin().FetchOffsets(ctx, t.consumerGroup(group))
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return fmt.Errorf("group %s: %w", group, err)
	}
	starts.Each(func(start kadm.ListedOffset) {
		commit, committed := commits.Lookup(start.Topic, start.Partition)
		if start.Err != nil || commit.Err != nil {
			return
		}
		// Comparing with the previous start too reports each deletion once, and covers a
		// partition without a commit.
		position := int64(-1)
		if previous, ok := t.starts.Swap(groupPartition{group, partition{start.Topic, start.Partition}}, start.Offset); ok {
			position = previous.(int64)
		}
		if committed {
			position = max(position, commit.At)
		}
		if position >= 0 && position < start.Offset {
			t.auditor.Lost(ctx, "Kafka deleted records of topic %s that group %s had not acknowledged", start.Topic, group)
		}
	})
	return starts.Error()
}
