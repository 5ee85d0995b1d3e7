package rabbitmq

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/transport"
)

// Audit implements transport.Auditor. Its losses are the queues of groups that had disappeared when they
// were declared again. Its risks are deliveries that a delivery limit could drop,
// Watermill's queues beside those of a group, the limits of ordered groups, misspelled keys of routes, and headers
// that were not sent as properties.
func (t *Transport) Audit(ctx context.Context) (found transport.Findings) {
	found.Risks = slices.Concat(t.interruptedRisks(), t.keyRunRisks(), t.watermillRisks(ctx), t.cfg.routeRisks())
	if topic := t.shared.withoutProperties.Load(); topic != nil {
		found.Risks = append(found.Risks, fmt.Sprintf("messages of topic %s have amqp-* headers, which set no AMQP properties; "+
			"if a consumer reads those, set rabbitmq.Config.SendProperties", *topic))
	}
	for risk := range t.shared.orderRisks.Range {
		found.Risks = append(found.Risks, risk.(string))
	}
	slices.Sort(found.Risks)
	found.Losses = t.shared.auditor.Losses()
	return found
}

// routeRisks reports keys that were probably meant as patterns. RabbitMQ binds them, and routes nothing.
func (c Config) routeRisks() (risks []string) {
	for topic, r := range c.Routes {
		if r.Exchange == "" || r.ExchangeType != "" && r.ExchangeType != "topic" {
			continue
		}
		if likely := advice.LikelyPatterns(r.Key, ""); len(likely) > 0 && likely[0] != r.Key {
			risks = append(risks, fmt.Sprintf("the key %q of rabbitmq.Config.Routes[%q] probably misses the messages that were meant; "+
				"give one key per route, without white space, and with * or # as a whole word: %q", r.Key, topic, likely))
		}
	}
	return risks
}

// noteOrderRisks remembers what the queues of an ordered group cannot guarantee.
func (t *Transport) noteOrderRisks(src transport.Source, parts []part) {
	if src.Ordered && len(parts) > 1 {
		t.shared.orderRisks.Store(fmt.Sprintf("ordered group %s reads %d queues, and its order holds only within each; "+
			"for one order across topics, name one queue in rabbitmq.Config.Queues", src.Group, len(parts)), nil)
	}
	if src.Ordered && t.cfg.AMQP.Queue.AutoDelete {
		t.shared.orderRisks.Store(fmt.Sprintf("ordered group %s reads an auto-delete queue, which RabbitMQ can delete with its messages "+
			"when the receiver changes; use a queue without AutoDelete", src.Group), nil)
	}
}

// noteUnorderedKey remembers that an auto-delete queue without a single active consumer has delivered a key.
func (r *receiver) noteUnorderedKey(m *transport.Message) {
	if r.t.cfg.AMQP.Queue.AutoDelete && r.src.MayOrder && !r.src.Ordered && m.Headers[transport.HeaderKey] != "" {
		r.t.shared.orderRisks.Store(fmt.Sprintf("group %s gets messages with keys in an auto-delete queue, which keeps their order only with one receiver; "+
			"use a queue without AutoDelete, or add subscribe.Unordered", r.src.Group), nil)
	}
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
