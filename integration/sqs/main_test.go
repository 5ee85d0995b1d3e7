package sqs

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqs"
)

func TestMain(m *testing.M) {
	harness.Check(os.Setenv("AWS_EC2_METADATA_DISABLED", "true"))
	slog.SetDefault(slog.New(slog.NewTextHandler(harness.LogOutput(), nil)))
	harness.Main(m, nil)
}

// account is an empty namespace, and an operator's clients.
type account struct {
	*awssim.Proxy

	t   *testing.T
	cfg sqs.Config
	sns *sns.Client
	sqs *awssqs.Client
}

func newAccount(t *testing.T) *account {
	t.Helper()
	p := awssim.Start(t)
	operator := awssim.Config(p.URL, "operator", nil)
	return &account{Proxy: p, t: t, sns: sns.NewFromConfig(operator), sqs: awssqs.NewFromConfig(operator), cfg: sqs.Config{
		AWS: awssim.Config(p.URL, "", nil), Account: awssim.Account, Prefix: "t" + cap.NewID()[24:] + "-", RefreshInterval: 200 * time.Millisecond,
	}}
}

// fullTier begins a parallel test of the full tier.
func fullTier(t *testing.T) *account {
	t.Helper()
	testenv.Full(t)
	return newAccount(t)
}

// in returns the account for a subtest.
func (a *account) in(t *testing.T) *account {
	t.Helper()
	sub := *a
	sub.t = t
	return &sub
}

func (a *account) setLayout(name string) {
	a.cfg.DotNetCAP = name == "cap"
	if name == "shared" {
		a.cfg.Topic = "all"
	}
}

func (a *account) open() *sqs.Transport { return sqs.New(a.cfg) }

func (a *account) declare(group string, topics ...string) error {
	return a.open().Declare(a.t.Context(), transport.Source{Group: group, Topics: topics})
}

func (a *account) topicARN(name string) *string {
	return new("arn:aws:sns:" + awssim.Region + ":" + awssim.Account + ":" + a.cfg.Prefix + name)
}

func (a *account) queueURL(name string) *string {
	out, err := a.sqs.GetQueueUrl(a.t.Context(), &awssqs.GetQueueUrlInput{QueueName: new(a.cfg.Prefix + name)})
	harness.Must(a.t, err)
	return out.QueueUrl
}

func (a *account) attribute(queue string, name types.QueueAttributeName) string {
	out, err := a.sqs.GetQueueAttributes(a.t.Context(), &awssqs.GetQueueAttributesInput{QueueUrl: a.queueURL(queue), AttributeNames: []types.QueueAttributeName{"All"}})
	harness.Must(a.t, err)
	return out.Attributes[string(name)]
}

func (a *account) setAttribute(queue, name, value string) {
	_, err := a.sqs.SetQueueAttributes(a.t.Context(), &awssqs.SetQueueAttributesInput{QueueUrl: a.queueURL(queue), Attributes: map[string]string{name: value}})
	harness.Must(a.t, err)
}

func (a *account) subscription(topic string) *string {
	out, err := a.sns.ListSubscriptionsByTopic(a.t.Context(), &sns.ListSubscriptionsByTopicInput{TopicArn: a.topicARN(topic)})
	harness.Must(a.t, err)
	return out.Subscriptions[0].SubscriptionArn
}

func (a *account) unsubscribe(topic string) {
	_, err := a.sns.Unsubscribe(a.t.Context(), &sns.UnsubscribeInput{SubscriptionArn: a.subscription(topic)})
	harness.Must(a.t, err)
}

// receive returns the deliveries of a receiver that runs until the test ends.
func (a *account) receive(group string, topics ...string) <-chan transport.Delivery {
	tr, src := a.open(), transport.Source{Group: group, Topics: topics, Window: 10}
	harness.Must(a.t, tr.Declare(a.t.Context(), src))
	deliveries, done := make(chan transport.Delivery, 100), make(chan error)
	go func() {
		done <- tr.Receive(a.t.Context(), src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				deliveries <- d
			}
		})
	}()
	a.t.Cleanup(func() { harness.Must(a.t, <-done) })
	return deliveries
}

func next(t *testing.T, deliveries <-chan transport.Delivery) transport.Delivery {
	t.Helper()
	testwait.Eventually(t, "a message arrives", func() bool { return len(deliveries) > 0 })
	return <-deliveries
}

func send(t *testing.T, tr transport.Transport, topic, text string) error {
	t.Helper()
	return tr.Send(t.Context(), []*transport.Message{harness.Message(topic, text)})[0]
}

func wantError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got %v, want an error with %q", err, part)
	}
}
