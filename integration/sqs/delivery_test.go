package sqs

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	snstypes "github.com/aws/aws-sdk-go-v2/service/sns/types"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
)

// The conformance suite uses raw delivery. Subscriptions that the transport creates have envelopes.
func TestEnvelope(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	a := newAccount(t)
	deliveries, tr := a.receive("g", "order.placed"), a.open()
	for _, body := range []string{
		"", " ", "\xff\x00", "\"<é😀>\\\r\n", `{"Type":"Notification","TopicArn":"arn:x","Message":"inner"}`, strings.Repeat(`"`, 250_000),
	} {
		m := harness.Message("order.placed", "")
		m.Body, m.Headers = []byte(body), map[string]string{"empty": "", "a b": "\x01", "AWS.x": "é", "gocap-body": "base64"}
		for i := range 12 {
			m.Headers["h"+strconv.Itoa(i)] = "v"
		}
		harness.Must(t, tr.Send(t.Context(), []*transport.Message{m})[0])
		d := next(t, deliveries)
		if got := d.Message(); got.ID != m.ID || string(got.Body) != body || !maps.Equal(got.Headers, withIdentity(m)) {
			t.Errorf("sent %.40q with %q, got %.40q with %q", body, m.Headers, got.Body, got.Headers)
		}
		harness.Must(t, d.Ack())
	}
}

func withIdentity(m *transport.Message) map[string]string {
	headers := maps.Clone(m.Headers)
	headers[transport.HeaderID], headers[transport.HeaderTopic] = m.ID, m.Topic
	return headers
}

func TestForeignMessages(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	deliveries := a.receive("g", "order.placed", "order.paid")
	want := func(topic, id, body, color string) {
		t.Helper()
		d := next(t, deliveries)
		if m := d.Message(); !strings.HasSuffix(m.Topic, topic) || m.ID != id || string(m.Body) != body || m.Headers["color"] != color {
			t.Errorf("got %+v, want %s %s %s %s", m, topic, id, body, color)
		}
		harness.Must(t, d.Ack())
	}
	published, err := a.sns.Publish(t.Context(), &sns.PublishInput{
		TopicArn: a.topicARN("order-paid.fifo"), Message: new("paid"), MessageGroupId: new("k"), MessageDeduplicationId: new("1"),
		MessageAttributes: map[string]snstypes.MessageAttributeValue{"color": {DataType: new("Binary"), BinaryValue: []byte("red")}},
	})
	harness.Must(t, err)
	want("order.paid", *published.MessageId, "paid", "red")

	put := func(body string, attributes map[string]string) string {
		in := &awssqs.SendMessageInput{
			QueueUrl: a.queueURL("g.fifo"), MessageBody: &body, MessageGroupId: new("k"), MessageDeduplicationId: new(cap.NewID()),
			MessageAttributes: map[string]types.MessageAttributeValue{},
		}
		for name, value := range attributes {
			in.MessageAttributes[name] = types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
		}
		out, err := a.sqs.SendMessage(t.Context(), in)
		harness.Must(t, err)
		return *out.MessageId
	}
	want("order.placed", put("direct", map[string]string{transport.HeaderTopic: "order.placed", "color": "blue"}), "direct", "blue")
	want("g.fifo", put("no topic", nil), "no topic", "")
	want("g.fifo", put("!", map[string]string{"gocap-headers": "{", "gocap-body": "base64"}), "!", "")
}

// CAP's consumer reads Message and the Value of each of MessageAttributes from a standard queue.
func TestLayoutOfCAP(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.DotNetCAP = true
	harness.Must(t, a.declare("cap.queue.v2", "order.placed:eu"))
	m := harness.Message("order.placed:eu", "text")
	harness.Must(t, a.open().ForVersion("v2").Send(t.Context(), []*transport.Message{m})[0])
	out, err := a.sqs.ReceiveMessage(t.Context(), &awssqs.ReceiveMessageInput{QueueUrl: a.queueURL("cap-queue-v2"), WaitTimeSeconds: 20})
	harness.Must(t, err)
	var got struct {
		TopicArn, Message string
		MessageAttributes map[string]struct{ Value string }
	}
	harness.Must(t, json.Unmarshal([]byte(*out.Messages[0].Body), &got))
	if got.TopicArn != *a.topicARN("order-placed_eu") || got.Message != `"text"` || len(got.MessageAttributes) != 2 ||
		got.MessageAttributes["cap-msg-id"].Value != m.ID || got.MessageAttributes["cap-msg-name"].Value != m.Topic {
		t.Errorf("CAP gets %+v", got)
	}
	wantError(t, a.declare("cap-queue.v2", "a"), "belongs to the group")
	wantError(t, a.declare("g", "a.*"), "Config.Topic")
	wantError(t, a.open().Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"a"}, Ordered: true}), "no order")
	wantError(t, a.open().Validate(harness.Message("é", "")), "no valid name")
}

func TestPartlyFailedSend(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	harness.Must(t, a.declare("g", "a"))
	msgs := []*transport.Message{harness.Message("a", "0"), harness.Message("a", "1"), harness.Message("a", "2"), harness.Message("a", "3")}
	want := func(results ...error) {
		t.Helper()
		for i, err := range a.open().Send(t.Context(), msgs) {
			if !errors.Is(err, results[i]) {
				t.Errorf("message %d: got %v, want %v", i, err, results[i])
			}
		}
	}
	answer := func(f func(*awssim.Request) *awssim.Response) {
		a.Intercept(func(r *awssim.Request) *awssim.Response {
			if r.Action != "sns:PublishBatch" {
				return nil
			}
			return f(r)
		})
	}
	answer(func(*awssim.Request) *awssim.Response {
		return &awssim.Response{Status: http.StatusOK, Body: []byte(`<PublishBatchResponse><PublishBatchResult>
			<Successful><member><Id>2</Id></member></Successful><Failed>
			<member><Id>1</Id><Code>InternalError</Code><SenderFault>false</SenderFault></member>
			<member><Id>0</Id><Code>InvalidParameter</Code><SenderFault>true</SenderFault></member>
			</Failed></PublishBatchResult></PublishBatchResponse>`)}
	})
	want(transport.ErrRejected, transport.ErrBusy, nil, transport.ErrBusy)

	answer(func(r *awssim.Request) *awssim.Response {
		for _, entry := range r.Entries() {
			if r.Form.Get(entry+"Message") == `"1"` {
				return r.Refuse(http.StatusBadRequest, "ParameterValueInvalid")
			}
		}
		return nil
	})
	want(nil, transport.ErrRejected, nil, nil)

	a.cfg.AWS.RetryMaxAttempts = 1
	for code, result := range map[string]error{
		"Throttled": transport.ErrBusy, "AuthorizationError": transport.ErrBusy, "KMSDisabled": transport.ErrBusy,
		"ExpiredToken": transport.ErrUnavailable, "InvalidClientTokenId": transport.ErrUnavailable, "NotFound": transport.ErrUnroutable,
	} {
		answer(func(r *awssim.Request) *awssim.Response { return r.Refuse(http.StatusBadRequest, code) })
		want(result, result, result, result)
	}
}

func TestPartlyFailedDeletionIsRepeated(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	var deletions atomic.Int32
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		if r.Action != "sqs:DeleteMessageBatch" || deletions.Add(1) > 1 {
			return nil
		}
		return &awssim.Response{Status: http.StatusOK, Body: []byte(`{"Failed":[{"Id":"0","Code":"InternalError","SenderFault":false}]}`)}
	})
	bus, seen := harness.Listen(t, a.open(), "a")
	want := harness.PublishRange(t, bus, "a", 0, 1)
	testwait.Eventually(t, "the message is deleted", func() bool {
		return deletions.Load() > 1 && a.attribute("g-v1.fifo", "ApproximateNumberOfMessagesNotVisible") == "0"
	})
	seen.WaitFor(t, want)
	seen.Exactly(t, want)
}

func TestWaitingDeliveryStaysHidden(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.Lease = 6 * time.Second
	var renewals atomic.Int32
	a.Intercept(func(r *awssim.Request) *awssim.Response {
		if r.Action == "sqs:ChangeMessageVisibilityBatch" {
			renewals.Add(1)
		}
		return nil
	})
	a.cfg.RefreshInterval = time.Hour
	deliveries := a.receive("g", "a")
	harness.Must(t, send(t, a.open(), "a", "held"))
	next(t, deliveries)
	testwait.Eventually(t, "the first lease has ended", func() bool { return renewals.Load() > 4 || len(deliveries) > 0 })
	if len(deliveries) > 0 {
		t.Error("the message was delivered again")
	}
}

// During a deployment, an old instance must not delete a topic that only new ones have.
func TestSharedTopicKeepsTopicsOfOtherInstances(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	a.cfg.Topic, a.cfg.RefreshInterval = "all", time.Hour
	deliveries, tr := a.receive("g", "order.*"), a.open()
	pass := func(topics ...string) {
		t.Helper()
		for _, topic := range topics {
			harness.Must(t, send(t, tr, topic, ""))
		}
		if got, want := next(t, deliveries).Message().Topic, topics[len(topics)-1]; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	pass("stock.low", "order.placed")
	harness.Must(t, a.declare("g", "stock.#"))
	pass("other", "stock.low")
}

func TestPartitionIsTheMessageGroup(t *testing.T) {
	t.Parallel()
	a := fullTier(t)
	deliveries := a.receive("g", "order.paid")
	_, err := a.sns.Publish(t.Context(), &sns.PublishInput{
		TopicArn: a.topicARN("order-paid.fifo"), Message: new("paid"), MessageGroupId: new("k"), MessageDeduplicationId: new("1"),
	})
	harness.Must(t, err)
	if got := next(t, deliveries).(transport.PartitionedDelivery).Partition(); got != "k" {
		t.Errorf("the partition is %q", got)
	}
}
