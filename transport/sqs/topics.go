package sqs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// route is what a sender knows about an SNS topic.
type route struct {
	subscribed bool
	expires    time.Time
}

// checkRoute returns a result of Send unless the topic has a subscription. Without one, SNS would
// confirm the message and discard it.
func (t *Transport) checkRoute(ctx context.Context, topic string) error {
	cached, _ := t.routes.Load(topic)
	known, _ := cached.(route)
	if time.Now().Before(known.expires) {
		return t.routeError(topic, known.subscribed)
	}
	subscribed, err := t.hasSubscription(ctx, topic, "")
	switch kind := kindOf(err); {
	case kind == throttled && known.subscribed:
		subscribed = true
	case kind != none && kind != missing:
		return sendError(err)
	}
	return t.setRoute(ctx, topic, subscribed)
}

// setRoute records whether a topic has a subscription, and returns the result for its messages.
func (t *Transport) setRoute(ctx context.Context, topic string, subscribed bool) error {
	age := t.cfg.RefreshInterval
	if !subscribed {
		age = t.cfg.cacheAge()
	}
	previous, _ := t.routes.Swap(topic, route{subscribed, time.Now().Add(age)})
	if known, _ := previous.(route); known.subscribed && !subscribed && !t.unlisted.Load() {
		t.auditor.Lost(ctx, "the SNS topic %s or its last subscription was deleted; requeue the messages that were sent to it since then", topic)
	}
	return t.routeError(topic, subscribed)
}

func (t *Transport) routeError(topic string, subscribed bool) error {
	if subscribed {
		return nil
	}
	return fmt.Errorf("%w: the SNS topic %s does not exist or has no subscription", transport.ErrUnroutable, t.arn("sns", topic))
}

// hasSubscription reports whether a topic has a confirmed subscription of an endpoint, or of any
// if that is empty. With Config.Existing it assumes so if it may not ask.
func (t *Transport) hasSubscription(ctx context.Context, topic, endpoint string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	pages := sns.NewListSubscriptionsByTopicPaginator(t.sns, &sns.ListSubscriptionsByTopicInput{TopicArn: new(t.arn("sns", topic))})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if t.cfg.Existing && kindOf(err) == denied {
			t.unlisted.Store(true)
			return true, nil
		}
		if err != nil {
			return false, err
		}
		for _, s := range page.Subscriptions {
			state := aws.ToString(s.SubscriptionArn)
			if state != "PendingConfirmation" && state != "Deleted" && (endpoint == "" || endpoint == aws.ToString(s.Endpoint)) {
				return true, nil
			}
		}
	}
	return false, nil
}

// subscribe subscribes a queue to a topic, which it creates if necessary.
func (t *Transport) subscribe(ctx context.Context, topic string, q *queue) error {
	if t.cfg.Existing {
		return fmt.Errorf("the queue is not subscribed to the SNS topic %s; subscribe it, or unset Config.Existing", t.arn("sns", topic))
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	in := &sns.SubscribeInput{TopicArn: new(t.arn("sns", topic)), Protocol: new("sqs"), Endpoint: &q.arn}
	_, err := t.sns.Subscribe(ctx, in)
	if kindOf(err) == missing {
		if err := t.createTopic(ctx, topic); err != nil {
			return err
		}
		_, err = t.sns.Subscribe(ctx, in)
	}
	if err == nil {
		t.routes.Store(topic, route{true, time.Now().Add(t.cfg.RefreshInterval)})
	}
	return classify(err)
}

var errOtherAccount = errors.New("the credentials belong to another account than Config.Account; correct it, or set Config.Existing")

func (t *Transport) createTopic(ctx context.Context, topic string) error {
	in := &sns.CreateTopicInput{Name: &topic}
	if !t.cfg.DotNetCAP {
		in.Attributes = map[string]string{"FifoTopic": "true", "FifoThroughputScope": "MessageGroup"}
	}
	out, err := t.sns.CreateTopic(ctx, in)
	if err == nil && aws.ToString(out.TopicArn) != t.arn("sns", topic) {
		return errOtherAccount
	}
	return classify(err)
}
