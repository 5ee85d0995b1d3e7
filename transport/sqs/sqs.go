// Package sqs is a transport on Amazon SNS and SQS.
//
//	awsConfig, err := config.LoadDefaultConfig(ctx)
//	tr := sqs.New(sqs.Config{AWS: awsConfig, Account: "123456789012", Topic: "shop"})
//	defer tr.Close()
//
// Config.Topic carries all topics, which keeps a key's order across them. Without it, each topic is an
// SNS topic, and a group with several needs Options.OrderPerTopic.
//
// SNS topics fan out to one SQS queue per group. The package has run only on a simulator, not
// against AWS. See docs/sqs.md.
package sqs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/smithy-go/middleware"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Transport is a transport.Transport on SNS and SQS.
type Transport struct {
	*clients

	cfg     Config
	version string // empty if it is not part of the names of topics

	auditor  *broker.Auditor
	routes   sync.Map                  // *route by the name of an SNS topic
	queues   sync.Map                  // *queue by name
	unlisted atomic.Bool               // listing the subscriptions of a topic was denied
	settled  atomic.Pointer[time.Time] // when all receivers know the patterns declared here

	throttled atomic.Pointer[time.Time] // when SNS last refused messages for their rate
}

// clients is what the versions of a transport share.
type clients struct {
	sns     *sns.Client
	sqs     *awssqs.Client
	invalid error
	closed  atomic.Bool
}

// New returns a transport without connecting. Starting the bus reports an invalid Config.
func New(cfg Config) *Transport {
	cfg = cfg.withDefaults()
	cfg.AWS.APIOptions = append(slices.Clip(cfg.AWS.APIOptions), limitTime)
	c := &clients{sns: sns.NewFromConfig(cfg.AWS), sqs: awssqs.NewFromConfig(cfg.AWS)}
	if err := cfg.validate(); err != nil {
		c.invalid = fmt.Errorf("sqs: %w", err)
	}
	return newTransport(cfg, c, "")
}

// limitTime gives each request a timeout of its own, so that a series of them also ends on a slow
// server. A long poll has a longer one.
func limitTime(stack *middleware.Stack) error {
	if stack.ID() == "ReceiveMessage" {
		return nil
	}
	limit := func(ctx context.Context, in middleware.InitializeInput, next middleware.InitializeHandler) (middleware.InitializeOutput, middleware.Metadata, error) {
		ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
		defer cancel()
		return next.HandleInitialize(ctx, in)
	}
	return stack.Initialize.Add(middleware.InitializeMiddlewareFunc("gocapTimeout", limit), middleware.Before)
}

func newTransport(cfg Config, c *clients, version string) *Transport {
	return &Transport{clients: c, cfg: cfg, version: version, auditor: &broker.Auditor{Logger: cfg.Logger, Interval: cfg.RefreshInterval}}
}

// ForVersion implements transport.Versioned. A version other than v1 has topics of its own.
func (t *Transport) ForVersion(version string) transport.Transport {
	if version == broker.DefaultVersion || t.cfg.DotNetCAP {
		version = ""
	}
	if version == t.version {
		return t
	}
	return newTransport(t.cfg, t.clients, version)
}

// Traits implements transport.Transport.
func (t *Transport) Traits() transport.Traits {
	shared, fifo := t.cfg.Topic != "", !t.cfg.DotNetCAP
	var setting string
	if fifo && !shared {
		setting = "sqs.Config.Topic"
	}
	return transport.Traits{
		Name:        "sqs",
		Destination: cmp.Or(t.cfg.Destination, t.arn("sns", t.topicName(""))),
		Partitioned: fifo, Competing: !fifo, OrderPerTopic: fifo && !shared, Wildcards: shared,
		Routing:    fifo && !shared && !t.cfg.Existing,
		MaxMessage: maxMessageBytes, SharedTopicSetting: setting,
	}
}

// Verify implements transport.Verifier. It refuses an invalid Config and invalid credentials.
func (t *Transport) Verify(ctx context.Context) error {
	if err := t.usable(); err != nil {
		return err
	}
	// SNS has no ping. A refusal that concerns the topic shows that it is up and knows the caller.
	_, err := t.sns.GetTopicAttributes(ctx, &sns.GetTopicAttributesInput{TopicArn: new(t.arn("sns", t.cfg.Prefix+"gocap-probe"))})
	if kind := kindOf(err); kind == missing || kind == denied || kind == throttled {
		return nil
	}
	return classify(err)
}

// Check implements transport.Transport.
func (t *Transport) Check(ctx context.Context) error { return t.Verify(ctx) }

// Close makes further calls fail. Connections belong to the HTTP client of Config.AWS.
func (t *Transport) Close() error {
	t.closed.Store(true)
	return nil
}

func (c *clients) usable() error {
	if c.closed.Load() {
		return broker.ErrClosed
	}
	return c.invalid
}

const (
	// maxBatch is the most messages in one request to SNS or SQS.
	maxBatch = 10
	// maxRequests is the most requests that one call makes at a time.
	maxRequests = 8
)

// concurrently calls f for each item, at most limit at a time, and returns the first error.
func concurrently[T any](items []T, limit int, f func(T) error) error {
	errs, slots := make([]error, len(items)), make(chan struct{}, limit)
	var all sync.WaitGroup
	for i, item := range items {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			errs[i] = f(item)
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}
