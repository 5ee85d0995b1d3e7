package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The requests here do not use kadm, which fails a whole call for one forbidden topic.

// The timestamps with which ListOffsets asks for the bounds of a log.
const logStart, logEnd = -2, -1

// anyTime is the timestamp with which ListOffsets asks for the oldest record.
const anyTime = 0

// A stamp is the offset of a record with its time in Unix milliseconds. It is a stored format.
type stamp struct {
	Offset int64 `json:"offset"`
	Time   int64 `json:"time"`
}

type partition struct {
	topic string
	index int32
}

// topicInfo is a broker's view of a Kafka topic.
type topicInfo struct {
	name       string
	id         [16]byte // zero before Kafka 2.8
	err        error
	unreadable bool // the Read permission is missing
	partitions []kmsg.MetadataResponseTopicPartition
}

func (i topicInfo) readable() bool { return i.err == nil && !i.unreadable }

// leaderless returns a partition that has no leader, if there is one.
func (i topicInfo) leaderless() (index int32, found bool) {
	for _, p := range i.partitions {
		if p.Leader < 0 && (!found || p.Partition < index) {
			index = p.Partition
			found = true
		}
	}
	return index, found
}

// describe returns the current state of topics. It does not create them.
func (t *Transport) describe(ctx context.Context, names []string) ([]topicInfo, error) {
	if len(names) == 0 {
		return nil, nil
	}
	request := kmsg.NewPtrMetadataRequest()
	request.IncludeTopicAuthorizedOperations = true
	for _, name := range names {
		request.Topics = append(request.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := request.RequestWith(ctx, t.client)
	if err != nil {
		return nil, fmt.Errorf("describe topics: %w", err)
	}
	topics := make([]topicInfo, 0, len(names))
	for _, topic := range response.Topics {
		if topic.Topic == nil {
			continue
		}
		// A list without Describe, which this answer needed, comes from a broker that keeps none.
		allowed := kadm.DecodeACLOperations(topic.AuthorizedOperations)
		err := kerr.ErrorForCode(topic.ErrorCode)
		topics = append(topics, topicInfo{
			name: *topic.Topic, id: topic.TopicID, err: err, partitions: topic.Partitions,
			unreadable: isDenied(err) || slices.Contains(allowed, kadm.OpDescribe) && !slices.Contains(allowed, kadm.OpRead),
		})
	}
	return topics, nil
}

// listOffsets returns logStart or logEnd of the partitions whose leader answers.
func (t *Transport) listOffsets(ctx context.Context, topics []topicInfo, bound int64) (map[partition]int64, error) {
	stamps, err := t.listStamps(ctx, topics, bound)
	offsets := make(map[partition]int64, len(stamps))
	for p, s := range stamps {
		offsets[p] = s.Offset
	}
	return offsets, err
}

func unlisted(p partition) error {
	return fmt.Errorf("list the offsets of partition %d of topic %s: %w", p.index, p.topic, kerr.LeaderNotAvailable)
}

// listStamps returns the first record at or after a time, of the partitions whose leader answers.
// The offset is negative if there is no such record.
func (t *Transport) listStamps(ctx context.Context, topics []topicInfo, since int64) (_ map[partition]stamp, err error) {
	request := kmsg.NewPtrListOffsetsRequest()
	for _, topic := range topics {
		wanted := kmsg.ListOffsetsRequestTopic{Topic: topic.name}
		for _, p := range topic.partitions {
			if p.Leader >= 0 && topic.readable() {
				one := kmsg.NewListOffsetsRequestTopicPartition()
				one.Partition = p.Partition
				one.Timestamp = since
				wanted.Partitions = append(wanted.Partitions, one)
			}
		}
		if len(wanted.Partitions) > 0 {
			request.Topics = append(request.Topics, wanted)
		}
	}
	stamps := map[partition]stamp{}
	if len(request.Topics) == 0 {
		return stamps, nil
	}
	for _, shard := range t.client.RequestSharded(ctx, request) {
		response, ok := shard.Resp.(*kmsg.ListOffsetsResponse)
		if !ok || shard.Err != nil {
			err = cmp.Or(err, shard.Err)
			continue
		}
		for _, topic := range response.Topics {
			for _, p := range topic.Partitions {
				if p.ErrorCode == 0 {
					stamps[partition{topic.Topic, p.Partition}] = stamp{p.Offset, p.Timestamp}
				}
			}
		}
	}
	return stamps, err
}

// settings returns some settings of each topic or broker that exists, and the first error.
func (t *Transport) settings(ctx context.Context, kind kmsg.ConfigResourceType, names, keys []string) (map[string]map[string]string, error) {
	request := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		request.Resources = append(request.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kind, ResourceName: name, ConfigNames: keys})
	}
	response, err := request.RequestWith(ctx, t.client)
	if err != nil {
		return nil, err
	}
	all := map[string]map[string]string{}
	for _, resource := range response.Resources {
		if refusal := kerr.ErrorForCode(resource.ErrorCode); err == nil && refusal != nil && !isUnknownTopic(refusal) {
			err = fmt.Errorf("DescribeConfigs on %s: %w", resource.ResourceName, refusal)
		}
		values := map[string]string{}
		for _, setting := range resource.Configs {
			if setting.Value != nil {
				values[setting.Name] = *setting.Value
			}
		}
		all[resource.ResourceName] = values
	}
	return all, err
}
