package rabbitmq

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/transport"
)

// Audit implements transport.Auditor. It reports deliveries that a delivery limit could drop,
// Watermill's queues beside those of a group, and headers that were not sent as properties.
func (t *Transport) Audit(ctx context.Context) (found transport.Findings) {
	found.Risks = slices.Concat(t.interruptedRisks(), t.keyRunRisks(), t.watermillRisks(ctx))
	if topic := t.shared.withoutProperties.Load(); topic != nil {
		found.Risks = append(found.Risks, fmt.Sprintf("messages of topic %s have amqp-* headers, which set no AMQP properties; "+
			"if a consumer reads those, set rabbitmq.Config.SendProperties", *topic))
	}
	slices.Sort(found.Risks)
	return found
}

// noteWatermillQueues remembers the queues from which Watermill would read the topics of a group.
func (t *Transport) noteWatermillQueues(src transport.Source) {
	name := t.given.AMQP.Queue.GenerateName
	if name == nil || t.cfg.WatermillQueues || t.cfg.Queues[src.Group] != "" {
		return
	}
	for _, topic := range src.Topics {
		if queue := name(topic); queue != "" && len(queue) <= transport.MaxTopicBytes {
			t.shared.watermillQueues.Store(queue, src.Group)
		}
	}
}

func (t *Transport) watermillRisks(ctx context.Context) []string {
	unread := map[string]string{}
	for queue, group := range t.shared.watermillQueues.Range {
		if _, read := t.shared.queues.Load(queue); !read {
			unread[queue.(string)] = group.(string)
		}
	}
	if len(unread) == 0 {
		return nil
	}
	return t.shared.auditor.Audit(ctx, func(ctx context.Context) (risks []string, _ error) {
		for queue, group := range unread {
			if _, exists, _ := t.inspectQueue(ctx, queue); exists { // Check reports an outage
				risks = append(risks, fmt.Sprintf("group %s reads queue %s, and not Watermill's queue %s, whose messages are handled twice or left there; "+
					"set rabbitmq.Config.WatermillQueues, or delete Watermill's queue", group, t.cfg.queueName(group), queue))
			}
		}
		return risks, nil
	}).Risks
}
