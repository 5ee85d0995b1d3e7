package upgrade

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	snstypes "github.com/aws/aws-sdk-go-v2/service/sns/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
)

// useSQS reports the queues with their policies, tags and subscriptions.
func useSQS(t *testing.T) (service.Broker, func() brokerState) {
	t.Helper()
	b := service.Broker{Kind: "sqs", Address: awssim.Start(t).URL, Prefix: "t" + cap.NewID()[24:] + "-"}
	cfg := awssim.Config(b.Address, "operator", nil)
	t.Cleanup(cfg.HTTPClient.(*http.Client).CloseIdleConnections)
	queues, topics := sqs.NewFromConfig(cfg), sns.NewFromConfig(cfg)
	return b, func() (s brokerState) {
		for _, name := range []string{"plain-v1.fifo", "keyed-v1.fifo"} {
			queue, err := queues.GetQueueUrl(t.Context(), &sqs.GetQueueUrlInput{QueueName: new(b.Prefix + name)})
			must(t, err)
			got, err := queues.GetQueueAttributes(t.Context(), &sqs.GetQueueAttributesInput{QueueUrl: queue.QueueUrl, AttributeNames: []types.QueueAttributeName{"All"}})
			must(t, err)
			for _, count := range []string{"ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"} {
				n, err := strconv.Atoi(got.Attributes[count])
				must(t, err)
				s.unacknowledged += n
			}
			s.names = append(s.names, name+" with the policy "+got.Attributes["Policy"])
			tags, err := queues.ListQueueTags(t.Context(), &sqs.ListQueueTagsInput{QueueUrl: queue.QueueUrl})
			must(t, err)
			for key, value := range tags.Tags {
				s.names = append(s.names, fmt.Sprintf("the tag %s=%s of %s", key, value, name))
			}
		}
		for _, name := range []string{"plain-event.fifo", "keyed.fifo", "all.fifo"} {
			arn := "arn:aws:sns:" + awssim.Region + ":" + awssim.Account + ":" + b.Prefix + name
			got, err := topics.ListSubscriptionsByTopic(t.Context(), &sns.ListSubscriptionsByTopicInput{TopicArn: &arn})
			if _, ofOtherLayout := errors.AsType[*snstypes.NotFoundException](err); ofOtherLayout {
				continue
			}
			must(t, err)
			for _, sub := range got.Subscriptions {
				s.names = append(s.names, *sub.SubscriptionArn+" for "+*sub.Endpoint)
			}
		}
		return s
	}
}

// testSQSEncoding has one version receive a body and headers that the other cannot send as they are.
func testSQSEncoding(t *testing.T, d *deployment, senderProgram, receiverProgram string) {
	t.Helper()
	event := service.Event{Name: "encoded", Text: "SQS forbids \uffff", Headers: map[string]string{"no attribute name": "x"}}
	for i := range 10 {
		event.Headers[fmt.Sprint("header-", i)] = fmt.Sprint(i)
	}
	sender := service.Config{Database: "sqlite", DSN: harness.SQLitePath(t), Broker: d.cfg.Broker}
	receiver := start(t, receiverProgram, "receiver", d.cfg)
	start(t, senderProgram, "sender", sender).do("publish", event)
	if effects := d.drain(1); len(effects) != 1 || effects[0].Sum != service.Sum(event.Text) {
		t.Errorf("the handler did not get the body once: %+v", effects)
	}
	received := receiver.do("list").Rows[0]
	for name, want := range event.Headers {
		if got := received.Headers[name]; got != want {
			t.Errorf("the header %q is %q, want %q", name, got, want)
		}
	}
	receiver.stop()
}
