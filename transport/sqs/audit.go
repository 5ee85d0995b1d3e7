package sqs

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sns"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Audit implements transport.Auditor.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	return t.auditor.Audit(ctx, t.inspect)
}

func (t *Transport) inspect(ctx context.Context) (risks []string, _ error) {
	if err := t.usable(); err != nil {
		return nil, err
	}
	if t.unlisted.Load() {
		risks = t.auditor.Settings("SNS discards messages without a subscription, which is not detected because sns:ListSubscriptionsByTopic is denied")
	}
	if at := t.throttled.Load(); at != nil && time.Since(*at) < time.Minute {
		risks = append(risks, "SNS has throttled sends, so messages wait in the outbox; raise the quota of messages per second")
	}
	var routes []*route
	for _, known := range t.routes.Range {
		r := known.(*route)
		routes = append(routes, r)
		if note, ok := r.risk(); ok {
			risks = append(risks, note)
		}
	}
	var queues []*queue
	for _, known := range t.queues.Range {
		q := known.(*queue)
		queues = append(queues, q)
		if err := q.trouble.Load(); err != nil && *err != nil {
			risks = append(risks, fmt.Sprintf("the queue %s could not be checked or repaired: %v", q.name, withoutRequestID(*err)))
		}
		for _, notes := range q.risks.Range {
			risks = append(risks, notes.([]string)...)
		}
	}
	var mu sync.Mutex
	err := concurrently(queues, maxRequests, func(q *queue) error {
		_, attributes, err := t.findQueue(ctx, q)
		if kindOf(err) == missing && q.url.Load() != nil { // a paused group has no receiver that would notice
			t.lostQueue(ctx, q)
		}
		mu.Lock()
		defer mu.Unlock()
		risks = append(risks, t.queueRisks(q.name, attributes)...)
		return classify(err)
	})
	t.checkIdle(ctx, routes, queues)
	slices.Sort(risks)
	return risks, withoutRequestID(err)
}

// inspectSubscription records the settings with which SNS discards messages.
func (t *Transport) inspectSubscription(ctx context.Context, q *queue, topic string, s subscription) {
	if s.arn == "" {
		return
	}
	out, err := t.sns.GetSubscriptionAttributes(ctx, &sns.GetSubscriptionAttributesInput{SubscriptionArn: &s.arn})
	if err != nil {
		return // the earlier findings remain
	}
	var risks []string
	add := func(text string) {
		risks = append(risks, "the queue "+q.name+" misses messages of the SNS topic "+topic+" "+text)
	}
	if filter := out.Attributes["FilterPolicy"]; filter != "" && filter != "{}" {
		add("that do not match the FilterPolicy of its subscription")
	}
	if t.cfg.DotNetCAP && out.Attributes["RawMessageDelivery"] == "true" {
		add("that have more than ten headers; turn off the RawMessageDelivery of its subscription")
	}
	q.risks.Store(topic, risks)
}

func (t *Transport) lostQueue(ctx context.Context, q *queue) {
	t.auditor.Lost(ctx, "the queue %s was deleted; requeue the messages that it had, and those that were sent since then: %s", q.name, broker.ResendAdvice)
}

func (t *Transport) lostSubscription(ctx context.Context, q *queue, topic, when string) {
	t.auditor.Lost(ctx, "the subscription of the queue %s to the SNS topic %s was deleted %s; requeue the messages that were sent since then", q.name, topic, when)
}

func (t *Transport) queueRisks(name string, attributes map[string]string) (risks []string) {
	add := func(format string, args ...any) {
		risks = append(risks, "the queue "+name+" "+fmt.Sprintf(format, args...))
	}
	addSetting := func(text string) {
		risks = append(risks, t.auditor.Setting("the queue "+name+" "+text, transport.Setting{Name: text}))
	}
	if seconds, err := strconv.Atoi(attributes["MessageRetentionPeriod"]); err == nil {
		if retention := time.Duration(seconds) * time.Second; retention < maxRetention {
			addSetting(fmt.Sprintf("drops messages that wait for %s; raise its MessageRetentionPeriod to 14 days", retention))
		} else {
			addSetting("drops messages that wait for 14 days, the longest retention of SQS")
		}
	}
	if policy := attributes["RedrivePolicy"]; policy != "" {
		addSetting("moves messages away after repeated deliveries, which a database outage can cause; remove its RedrivePolicy " + policy)
	}
	// The others lose messages without an outage.
	if size, err := strconv.Atoi(attributes["MaximumMessageSize"]); err == nil && size < maxQueueBytes {
		add("may miss messages that exceed %d bytes with their envelope, which SNS confirms; raise its MaximumMessageSize to %d", size, maxQueueBytes)
	}
	if attributes["KmsMasterKeyId"] == "alias/aws/sqs" {
		add("gets no messages, because SNS cannot use the key alias/aws/sqs; use SQS-managed encryption or a key of your own")
	}
	return risks
}
