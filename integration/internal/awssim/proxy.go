// Package awssim is a proxy that brings the simulator moto closer to SNS and SQS. It fails a test
// that exceeds a documented limit of AWS, applies permissions, and injects faults. Like AWS, it
// refuses the expired receipts of a FIFO queue, and confirms a message for a deleted queue. It also
// avoids three faults of moto: concurrent requests can lose a message, a long poll spins while a
// FIFO group is blocked, and the expired messages of a FIFO group return in the wrong order.
package awssim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

const (
	// Account is moto's account.
	Account = "123456789012"
	// Region is the region of Config.
	Region = "us-east-1"
)

// serial lets one request at a time reach moto.
var serial sync.Mutex //nolint:gochecknoglobals // all proxies share one moto

// Proxy is an endpoint for SNS and SQS.
type Proxy struct {
	URL string

	tb     testing.TB
	moto   string
	client *http.Client
	server *httptest.Server

	mu        sync.Mutex
	intercept func(*Request) *Response
	allowed   map[string][]string // actions by user
	called    map[string][]string

	// These are guarded by serial.
	queues      map[string]*queue    // by name
	subscribers map[string][]string  // the names of queues, by the ARN of a topic
	lookups     map[string]*Response // by request; each Send repeats them, which would triple moto's load
}

// queue is what the proxy has seen of a queue.
type queue struct {
	policy  string
	deleted bool
	empty   bool                 // nothing has happened since a receive got no message
	hidden  map[string]time.Time // by receipt
}

// Start returns a proxy for the shared moto.
func Start(tb testing.TB) *Proxy {
	tb.Helper()
	return StartFor(tb, testenv.Moto(tb))
}

// StartFor returns a proxy for the moto at a URL.
func StartFor(tb testing.TB, moto string) *Proxy {
	tb.Helper()
	p := &Proxy{
		tb: tb, moto: moto, client: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute},
		allowed: map[string][]string{}, called: map[string][]string{}, queues: map[string]*queue{}, subscribers: map[string][]string{},
		lookups: map[string]*Response{},
	}
	p.server = httptest.NewServer(p)
	tb.Cleanup(func() { p.Cut(); p.server.Close() })
	p.URL = p.server.URL
	return p
}

// Cut closes the connections of all clients.
func (p *Proxy) Cut() { p.server.CloseClientConnections() }

// Dialer opens connections.
type Dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// Config returns a configuration with dummy keys, which reads nothing from the environment and
// dials only the endpoint. The dialer may be nil.
func Config(endpoint, user string, dial Dialer) aws.Config {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	return aws.Config{
		Region: Region, BaseEndpoint: &endpoint,
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: cmp.Or(user, "test"), SecretAccessKey: "test"}, nil
		}),
		HTTPClient: &http.Client{Transport: &http.Transport{
			MaxIdleConnsPerHost: 100, IdleConnTimeout: 5 * time.Second,
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return dial(ctx, network, strings.TrimPrefix(endpoint, "http://"))
			},
		}},
	}
}

// Allow restricts a user to some actions, named as in an IAM policy.
func (p *Proxy) Allow(user string, actions ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.allowed[user] = actions
}

// Called returns the sorted actions that a user has tried.
func (p *Proxy) Called(user string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(slices.Values(p.called[user]))
}

// Intercept lets f answer in place of moto, or change the request and return nil.
func (p *Proxy) Intercept(f func(*Request) *Response) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.intercept = f
}

// ServeHTTP implements http.Handler.
func (p *Proxy) ServeHTTP(w http.ResponseWriter, hr *http.Request) {
	r, err := readRequest(hr)
	if err != nil {
		return // the client has gone
	}
	res := p.admit(r)
	for end := time.Now().Add(time.Duration(r.SQS.WaitTimeSeconds) * time.Second); res == nil; time.Sleep(5 * time.Millisecond) {
		if res = p.serve(hr.Context(), r); res != nil {
			break
		}
		if hr.Context().Err() != nil || time.Now().After(end) {
			res = &Response{http.StatusOK, nil, []byte("{}")}
		}
	}
	maps.Copy(w.Header(), res.Header)
	w.WriteHeader(res.Status)
	_, _ = w.Write(res.Body)
}

func (p *Proxy) admit(r *Request) *Response {
	action := strings.TrimSuffix(r.Action, "Batch")
	p.mu.Lock()
	if !slices.Contains(p.called[r.User], action) {
		p.called[r.User] = append(p.called[r.User], action)
	}
	allowed, restricted := p.allowed[r.User]
	intercept := p.intercept
	p.mu.Unlock()
	if err := checkLimits(r); err != nil {
		p.tb.Errorf("AWS would refuse %s: %v", r.Action, err)
		return r.Refuse(http.StatusBadRequest, "InvalidParameter")
	}
	if restricted && !slices.Contains(allowed, action) {
		return r.Refuse(http.StatusForbidden, map[string]string{"sns": "AuthorizationError", "sqs": "AccessDenied"}[action[:3]])
	}
	if intercept != nil {
		return intercept(r)
	}
	return nil
}

// serve returns nil for a receive that has no message yet.
func (p *Proxy) serve(ctx context.Context, r *Request) *Response {
	serial.Lock()
	defer serial.Unlock()
	if ctx.Err() != nil {
		return nil // work for clients that have given up would keep moto overloaded
	}
	switch r.Action {
	case "sns:GetSubscriptionAttributes", "sqs:GetQueueUrl":
		res := p.lookups[string(r.body)]
		if res == nil {
			res = p.forward(ctx, r.header, r.body)
		}
		if res.Status == http.StatusOK {
			p.lookups[string(r.body)] = res
		}
		return res
	case "sns:SetSubscriptionAttributes", "sns:Unsubscribe", "sns:DeleteTopic", "sqs:DeleteQueue":
		clear(p.lookups)
	}
	if r.Form != nil {
		return p.serveSNS(ctx, r)
	}
	return p.serveSQS(ctx, r)
}

func (p *Proxy) serveSQS(ctx context.Context, r *Request) *Response {
	q := p.queue(cmp.Or(r.SQS.QueueName, path.Base(r.SQS.QueueURL)))
	switch r.Action {
	case "sqs:ReceiveMessage":
		return p.receive(ctx, r, q)
	case "sqs:CreateQueue", "sqs:DeleteQueue":
		q.deleted = r.Action == "sqs:DeleteQueue"
	}
	q.empty = q.empty && (strings.HasPrefix(r.Action, "sqs:Get") || strings.HasPrefix(r.Action, "sqs:List"))
	if policy, ok := r.SQS.Attributes["Policy"]; ok {
		q.policy = policy
	}
	for _, e := range r.SQS.Entries {
		switch until, held := q.hidden[e.ReceiptHandle]; {
		case time.Now().After(until) && strings.HasSuffix(r.SQS.QueueURL, ".fifo"):
			r.body = bytes.ReplaceAll(r.body, []byte(e.ReceiptHandle), []byte("expired-"+e.ID)) // moto refuses a batch that repeats a receipt
		case held && e.VisibilityTimeout > 0:
			q.hidden[e.ReceiptHandle] = time.Now().Add(time.Duration(e.VisibilityTimeout) * time.Second)
		default:
			delete(q.hidden, e.ReceiptHandle)
		}
	}
	return p.forward(ctx, r.header, r.body)
}

func (p *Proxy) serveSNS(ctx context.Context, r *Request) *Response {
	topic := r.Form.Get("TopicArn")
	if r.Action == "sns:Subscribe" {
		endpoint := r.Form.Get("Endpoint")
		name := endpoint[strings.LastIndexByte(endpoint, ':')+1:]
		if !admits(p.queue(name).policy, topic, endpoint) {
			p.tb.Errorf("SNS would discard messages: the policy of %s does not admit %s", name, topic)
		}
		p.subscribers[topic] = append(p.subscribers[topic], name)
	}
	res := p.forward(ctx, r.header, []byte(r.Form.Encode()))
	if strings.HasPrefix(r.Action, "sns:Publish") {
		for _, name := range p.subscribers[topic] {
			q := p.queue(name)
			q.empty = false
			if q.deleted && res.Status == http.StatusOK {
				res = r.confirm()
			}
		}
	}
	return res
}

func (p *Proxy) queue(name string) *queue {
	if p.queues[name] == nil {
		p.queues[name] = &queue{hidden: map[string]time.Time{}}
	}
	return p.queues[name]
}

// receive makes a short poll. The proxy ends visibility timeouts itself, which keeps the order.
func (p *Proxy) receive(ctx context.Context, r *Request, q *queue) *Response {
	call := func(action string, params map[string]any) *Response {
		header := r.header.Clone()
		header.Set("X-Amz-Target", "AmazonSQS."+action)
		params["QueueUrl"] = r.SQS.QueueURL
		body, _ := json.Marshal(params)
		return p.forward(ctx, header, body)
	}
	var expired []map[string]any
	for receipt, until := range q.hidden {
		if time.Now().After(until) {
			expired = append(expired, map[string]any{"Id": strconv.Itoa(len(expired)), "ReceiptHandle": receipt, "VisibilityTimeout": 0})
			delete(q.hidden, receipt)
			q.empty = false
		}
	}
	for batch := range slices.Chunk(expired, 10) {
		call("ChangeMessageVisibilityBatch", map[string]any{"Entries": batch})
	}
	if q.empty {
		return nil
	}
	res := call("ReceiveMessage", map[string]any{
		"MaxNumberOfMessages": max(1, r.SQS.MaxNumberOfMessages), "MessageAttributeNames": r.SQS.MessageAttributeNames,
		"VisibilityTimeout": 7200, "WaitTimeSeconds": 0, "MessageSystemAttributeNames": append([]string{}, r.SQS.MessageSystemAttributeNames...),
	})
	var out struct{ Messages []entry }
	if res.Status != http.StatusOK || json.Unmarshal(res.Body, &out) != nil {
		return res
	}
	for _, m := range out.Messages {
		q.hidden[m.ReceiptHandle] = time.Now().Add(time.Duration(cmp.Or(r.SQS.VisibilityTimeout, 30)) * time.Second)
	}
	if q.empty = len(out.Messages) == 0; q.empty {
		return nil
	}
	return res
}

func (p *Proxy) forward(ctx context.Context, header http.Header, body []byte) *Response {
	failed := &Response{Status: http.StatusBadGateway}
	// It is not cancelled, so that moto has finished when the next request begins.
	req, err := http.NewRequestWithContext(context.WithoutCancel(ctx), http.MethodPost, p.moto, bytes.NewReader(body))
	if err != nil {
		return failed
	}
	req.Header = header
	res, err := p.client.Do(req) //nolint:gosec // always the test's moto
	if err != nil {
		return failed
	}
	defer func() { _ = res.Body.Close() }()
	if body, err = io.ReadAll(res.Body); err != nil {
		return failed
	}
	res.Header.Del("Connection")
	return &Response{res.StatusCode, res.Header, body}
}
