package awssim

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
)

// latency is the duration of a request to a Memory.
const latency = 10 * time.Millisecond

// Memory is SNS and SQS without moto or a network, for tests in virtual time. It has FIFO queues with
// raw delivery, and the quotas of an account. Like AWS, it keeps the subscriptions of a deleted topic,
// shows a subscription only to its owner, and repeats the reply to a poll with a known attempt id.
type Memory struct {
	tb testing.TB

	mu            sync.Mutex
	quotas        map[string]*quota // by action
	requests      map[string]int    // by action
	intercept     func(*Request) *Response
	lostReplies   int
	serial        int
	topics        map[string][]subscriber // by ARN
	subscriptions map[string]subscriber   // by ARN
	queues        map[string]*memoryQueue // by name
}

type subscriber struct{ arn, endpoint, owner string }

// quota is a token bucket that holds the allowance of one second.
type quota struct {
	rate, tokens float64
	filled       time.Time
}

func (q *quota) take(n int) bool {
	q.tokens = min(q.rate, q.tokens+q.rate*time.Since(q.filled).Seconds())
	q.filled = time.Now()
	if q.tokens < float64(n) {
		return false
	}
	q.tokens -= float64(n)
	return true
}

// NewMemory returns an empty account without quotas.
func NewMemory(tb testing.TB) *Memory {
	tb.Helper()
	return &Memory{
		tb: tb, quotas: map[string]*quota{}, requests: map[string]int{},
		topics: map[string][]subscriber{}, subscriptions: map[string]subscriber{}, queues: map[string]*memoryQueue{},
	}
}

// Config returns a configuration with dummy keys, whose requests never leave the process.
func (m *Memory) Config() aws.Config {
	cfg := Config("http://127.0.0.1:1", "", nil)
	cfg.HTTPClient = m
	return cfg
}

func (m *Memory) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

// Limit throttles an action to a rate per second. For sns:PublishBatch it counts messages.
func (m *Memory) Limit(action string, rate float64) {
	m.locked(func() { m.quotas[action] = &quota{rate, rate, time.Now()} })
}

// Requests returns how often an action was tried.
func (m *Memory) Requests(action string) (n int) {
	m.locked(func() { n = m.requests[action] })
	return n
}

// Intercept lets f answer a request, or return nil. It must not call the Memory.
func (m *Memory) Intercept(f func(*Request) *Response) { m.locked(func() { m.intercept = f }) }

// LoseReplies cuts the connections of the next n polls that have got messages.
func (m *Memory) LoseReplies(n int) { m.locked(func() { m.lostReplies = n }) }

// ResetTopic creates a topic, or deletes it and creates it again.
func (m *Memory) ResetTopic(name string) { m.locked(func() { m.topics[arnOf("sns", name)] = nil }) }

// SubscribeForeign subscribes a queue of another account to a topic.
func (m *Memory) SubscribeForeign(topic, queue string) {
	const other = "210987654321"
	m.locked(func() { m.subscribe(arnOf("sns", topic), "arn:aws:sqs:"+Region+":"+other+":"+queue, other) })
}

// Unsubscribe deletes the subscription of a queue to a topic.
func (m *Memory) Unsubscribe(topic, queue string) {
	m.locked(func() {
		arn := arnOf("sns", topic)
		m.topics[arn] = slices.DeleteFunc(m.topics[arn], func(s subscriber) bool {
			found := strings.HasSuffix(s.endpoint, ":"+queue)
			if found {
				delete(m.subscriptions, s.arn)
			}
			return found
		})
	})
}

func arnOf(service, name string) string {
	return "arn:aws:" + service + ":" + Region + ":" + Account + ":" + name
}

// Do implements aws.HTTPClient.
func (m *Memory) Do(hr *http.Request) (*http.Response, error) {
	r, err := readRequest(hr)
	if err != nil {
		return nil, err
	}
	if err := checkLimits(r); err != nil {
		m.tb.Errorf("AWS would refuse %s: %v", r.Action, err)
	}
	var res *Response
	m.locked(func() { res = m.admit(r) })
	end := time.Now().Add(time.Duration(r.SQS.WaitTimeSeconds) * time.Second)
	for wait := latency; ; wait = 10 * latency {
		select {
		case <-time.After(wait):
		case <-hr.Context().Done():
			return nil, hr.Context().Err()
		}
		m.locked(func() {
			switch {
			case res != nil:
			case r.Form != nil:
				res = m.serveSNS(r)
			default:
				res, err = m.serveSQS(r, time.Now().After(end))
			}
		})
		if err != nil {
			return nil, err
		}
		if res != nil {
			return &http.Response{StatusCode: res.Status, Header: http.Header{}, Body: io.NopCloser(bytes.NewReader(res.Body)), ContentLength: int64(len(res.Body))}, nil
		}
	}
}

func (m *Memory) admit(r *Request) *Response {
	m.requests[r.Action]++
	if q := m.quotas[r.Action]; q != nil && !q.take(max(1, len(r.Entries()))) {
		return r.Refuse(http.StatusBadRequest, map[string]string{"sns": "Throttling", "sqs": "RequestThrottled"}[r.Action[:3]])
	}
	if m.intercept != nil {
		return m.intercept(r)
	}
	return nil
}

func (m *Memory) nextID() string {
	m.serial++
	return strconv.Itoa(m.serial)
}

func (m *Memory) subscribe(topic, endpoint, owner string) string {
	if i := slices.IndexFunc(m.topics[topic], func(s subscriber) bool { return s.endpoint == endpoint }); i >= 0 {
		return m.topics[topic][i].arn
	}
	s := subscriber{topic + ":" + m.nextID(), endpoint, owner}
	m.topics[topic] = append(m.topics[topic], s)
	m.subscriptions[s.arn] = s
	return s.arn
}

func (m *Memory) serveSNS(r *Request) *Response {
	topic := r.Form.Get("TopicArn")
	action := r.Form.Get("Action")
	result := ""
	subscribers, exists := m.topics[topic]
	if topic != "" && !exists {
		return r.Refuse(http.StatusNotFound, "NotFound")
	}
	switch action {
	case "CreateTopic":
		topic = arnOf("sns", r.Form.Get("Name"))
		if _, exists := m.topics[topic]; !exists {
			m.topics[topic] = nil
		}
		result = "<TopicArn>" + topic + "</TopicArn>"
	case "Subscribe":
		result = "<SubscriptionArn>" + m.subscribe(topic, r.Form.Get("Endpoint"), Account) + "</SubscriptionArn>"
	case "ListSubscriptionsByTopic":
		for _, s := range subscribers {
			result += fmt.Sprintf("<member><SubscriptionArn>%s</SubscriptionArn><Endpoint>%s</Endpoint><Owner>%s</Owner></member>", s.arn, s.endpoint, s.owner)
		}
		result = "<Subscriptions>" + result + "</Subscriptions>"
	case "GetSubscriptionAttributes":
		if s, ok := m.subscriptions[r.Form.Get("SubscriptionArn")]; !ok {
			return r.Refuse(http.StatusNotFound, "NotFound")
		} else if s.owner != Account {
			return r.Refuse(http.StatusForbidden, "AuthorizationError")
		}
	case "PublishBatch":
		for _, s := range subscribers {
			if q := m.queues[strings.TrimPrefix(s.endpoint, arnOf("sqs", ""))]; q != nil {
				for _, prefix := range r.Entries() {
					q.messages = append(q.messages, newMessage(r, prefix, m.nextID()))
				}
			}
		}
		return r.confirm()
	}
	return &Response{http.StatusOK, nil, fmt.Appendf(nil, "<Response><%sResult>%s</%[1]sResult></Response>", action, result)}
}

// serveSQS returns nil for a poll that has no message yet and is not over.
func (m *Memory) serveSQS(r *Request, over bool) (*Response, error) {
	name := cmp.Or(r.SQS.QueueName, path.Base(r.SQS.QueueURL))
	if r.Action == "sqs:CreateQueue" && m.queues[name] == nil {
		r.SQS.Attributes["QueueArn"] = arnOf("sqs", name)
		r.SQS.Attributes["CreatedTimestamp"] = m.nextID()
		m.queues[name] = &memoryQueue{attributes: r.SQS.Attributes, tags: map[string]string{}}
	}
	q, out := m.queues[name], map[string]any{}
	if q == nil {
		return r.Refuse(http.StatusBadRequest, "QueueDoesNotExist"), nil
	}
	switch r.Action {
	case "sqs:CreateQueue", "sqs:GetQueueUrl":
		out["QueueUrl"] = "http://127.0.0.1:1/" + name
	case "sqs:GetQueueAttributes":
		out["Attributes"] = q.attributes
	case "sqs:SetQueueAttributes":
		maps.Copy(q.attributes, r.SQS.Attributes)
	case "sqs:ListQueueTags":
		out["Tags"] = q.tags
	case "sqs:TagQueue":
		maps.Copy(q.tags, r.SQS.Tags)
	case "sqs:DeleteMessageBatch", "sqs:ChangeMessageVisibilityBatch":
		q.change(r)
	case "sqs:ReceiveMessage":
		got := q.receive(r, m.nextID())
		if len(got) == 0 && !over {
			return nil, nil
		}
		if len(got) > 0 && m.lostReplies > 0 {
			m.lostReplies--
			return nil, io.ErrUnexpectedEOF
		}
		out["Messages"] = got
	}
	body, err := json.Marshal(out)
	return &Response{http.StatusOK, nil, body}, err
}
