package pulsar

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"github.com/capbus/gocap/transport"
)

// maxCountedBytes is the largest backlog of a partition that the broker is asked to read.
const maxCountedBytes = 1 << 20

// Backlog implements transport.BacklogCounter with the group's unacknowledged messages. Pulsar's
// statistics count batches, so a small backlog is counted and a larger one is estimated from its
// size. With Config.Topic, it includes the messages that the group will skip.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (int, error) {
	if err := t.checkSource(src); err != nil {
		return 0, err
	}
	if t.admin == nil {
		return 0, errors.New("pulsar: the backlog is unknown without Config.AdminURL")
	}
	var total int64
	for _, topic := range t.sourceTopics(src) {
		stats, err := t.admin.stats(ctx, topic)
		if err != nil {
			return 0, classify(err)
		}
		for _, partition := range stats {
			n, err := t.admin.backlog(ctx, partition, escape(src.Group))
			if err != nil {
				return 0, classify(err)
			}
			total += n
		}
	}
	return int(total), nil
}

func (a *admin) backlog(ctx context.Context, partition partitionStats, subscription string) (int64, error) {
	s := partition.Subscriptions[subscription]
	switch {
	case s.MsgBacklog == 0:
		return 0, nil
	case s.BacklogSize <= maxCountedBytes:
		var counted struct{ Messages int64 }
		err := a.onTopic(ctx, http.MethodPost, partition.name, "subscription/"+url.QueryEscape(subscription)+"/analyzeBacklog", &counted)
		return counted.Messages, err
	case partition.MsgInCounter == 0: // nothing was sent since the broker loaded the topic
		return s.MsgBacklog, nil
	}
	return max(s.MsgBacklog, s.BacklogSize/max(1, partition.BytesInCounter/partition.MsgInCounter)), nil
}
