package sqs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// maxRetention is the longest that SQS keeps a message.
const maxRetention = 14 * 24 * time.Hour

var errDeleted = errors.New("the queue was deleted")

// evidence says why a subscription is believed to exist.
type evidence int

const (
	unverified evidence = iota // it could not be listed, or the tags record it wrongly
	recorded                   // only the queue's tags have it
	observed                   // this transport has listed or created it
)

// queue is what a transport knows about the queue of a group.
type queue struct {
	group, name, arn string
	wasDeclared      bool                   // by an earlier process
	url              atomic.Pointer[string] // nil until the queue was found
	trouble          atomic.Pointer[error]  // the result of a receiver's last check
	declared         sync.Map               // set of the patterns whose messages have been routed to the queue
	risks            sync.Map               // the []string of its subscription, by SNS topic; "" is the queue
	known            sync.Map               // the evidence for its subscription, by SNS topic
	attempts         chan attempt           // polls whose reply may have been lost
	receivers        atomic.Int32
	pace             pace

	turn       chan struct{}        // a lock for the fields below
	created    string               // the queue's attribute, which tells it from a successor
	permitted  bool                 // the queue's policy has had the statement for SNS
	subscribed map[string]time.Time // when the subscription was last seen, by SNS topic
	listed     map[string]bool      // the SNS topics that have listed the subscription
	due        map[string]time.Time // when to check the subscription, for each declared SNS topic
	failures   map[string]error     // of the last background check, by SNS topic; "" is the queue
	prepared   time.Time            // when the last check of the queue began
	nextCheck  time.Time            // the budget allows no listing before then
	patterns   []string             // those that were declared here
	tags       map[string]string    // as last read
}

// Declare implements transport.Declarer.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	q, err := t.queueOf(src)
	if err != nil {
		return err
	}
	return t.declare(ctx, q, src.Topics)
}

func (q *queue) hasDeclared(patterns []string) bool {
	return !slices.ContainsFunc(patterns, func(pattern string) bool { _, ok := q.declared.Load(pattern); return !ok })
}

// queueOf checks a source without using the network.
func (t *Transport) queueOf(src transport.Source) (*queue, error) {
	if err := cmp.Or(t.usable(), broker.CheckSource(src), t.checkName("group", src.Group, maxQueueName)); err != nil {
		return nil, err
	}
	if src.Ordered && t.cfg.DotNetCAP {
		return nil, errors.New("the standard queues of Config.DotNetCAP keep no order")
	}
	for _, topic := range src.Topics {
		if transport.IsPattern(topic) && t.cfg.Topic == "" {
			return nil, fmt.Errorf("the wildcard in %q needs one SNS topic for all topics; set Config.Topic", topic)
		}
		if err := t.checkName("topic", topic, maxTopicName); err != nil {
			return nil, err
		}
	}
	name := t.queueName(src.Group)
	known, _ := t.queues.LoadOrStore(name, &queue{
		group: src.Group, name: name, arn: t.arn("sqs", name), turn: make(chan struct{}, 1), subscribed: map[string]time.Time{},
		listed: map[string]bool{}, due: map[string]time.Time{}, failures: map[string]error{}, attempts: make(chan attempt, maxAttempts),
		pace: pace{minLease: t.cfg.Lease, batch: maxBatch}, wasDeclared: broker.WasDeclared(src),
	})
	q := known.(*queue)
	if q.group != src.Group {
		return nil, sharedQueueError(q, q.group)
	}
	return q, nil
}

func sharedQueueError(q *queue, owner string) error {
	return fmt.Errorf("the queue %s belongs to the group %q, which has the same name in CAP's layout; rename one of them", q.name, owner)
}

// locked calls f with the queue's lock.
func (q *queue) locked(ctx context.Context, f func() error) error {
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
		return f()
	case <-ctx.Done():
		return broker.Unavailable(ctx.Err())
	}
}

// declare creates what a queue lacks. Subscriptions that it has checked are left to the background checks.
func (t *Transport) declare(ctx context.Context, q *queue, patterns []string) error {
	if q.url.Load() != nil && q.hasDeclared(patterns) {
		return nil
	}
	return q.locked(ctx, func() error {
		err := t.setUp(ctx, q, patterns)
		for _, pattern := range q.patterns {
			if _, ok := q.due[t.topicName(pattern)]; ok {
				q.declared.Store(pattern, true)
			}
		}
		return err
	})
}

func (t *Transport) setUp(ctx context.Context, q *queue, patterns []string) error {
	var topics []string
	for _, pattern := range patterns {
		topics = append(topics, t.topicName(pattern))
	}
	topics = broker.Union(topics, nil)
	exists := true
	if q.url.Load() == nil || len(broker.Union(q.patterns, patterns)) > len(q.patterns) {
		url, attributes, err := t.findQueue(ctx, q)
		if exists = kindOf(err) != missing; exists {
			if err != nil {
				return classify(err)
			}
			if err := t.adopt(ctx, q, patterns, url, attributes); err != nil {
				return err
			}
		}
	}
	if exists {
		topics = slices.DeleteFunc(topics, func(topic string) bool { _, declared := q.due[topic]; return declared })
		var err error
		if topics, err = t.checkRecorded(ctx, q, topics); err != nil {
			return err
		}
	}
	var options []func(*sns.Options)
	if t.cfg.Existing {
		options = append(options, retryExceptThrottling)
	}
	for i, topic := range topics {
		s, err := t.findSubscription(ctx, q, topic, options...)
		if t.cfg.Existing && exists && kindOf(err) == throttled { // there is nothing to create
			for _, topic := range topics[i:] {
				q.due[topic] = overdue()
				q.known.Store(topic, unverified)
			}
			return nil
		}
		if err != nil {
			return err
		}
		// The queue comes after a subscription is read, which shows that it has existed, and before
		// a new subscription, whose messages SNS would otherwise discard.
		if i == 0 && !exists {
			if err := t.prepare(ctx, q, patterns, (s != nil || q.wasDeclared) && !t.cfg.Existing); err != nil {
				return err
			}
		}
		if s == nil {
			if err := t.restore(ctx, q, topic); err != nil {
				return err
			}
		}
		t.sawSubscription(q, topic)
	}
	if err := t.recordSubscriptions(ctx, q); !errors.Is(err, transport.ErrUnavailable) {
		return err
	}
	return nil // the background checks record them
}

// checkRecorded restores the subscriptions that the queue's tags record and SNS does not list, and returns the
// other topics. Once SNS throttles, it trusts the tags until the background checks get to them. Otherwise the
// restart of a large service would wait for the account's quota.
func (t *Transport) checkRecorded(ctx context.Context, q *queue, topics []string) (others []string, _ error) {
	trusting := false
	for _, topic := range topics {
		if !q.wasSubscribed(topic) {
			others = append(others, topic)
			continue
		}
		if !trusting {
			s, err := t.findSubscription(ctx, q, topic, retryExceptThrottling)
			trusting = kindOf(err) == throttled
			if err == nil && s == nil {
				err = t.restore(ctx, q, topic)
			}
			if err != nil && !trusting {
				return nil, err
			}
		}
		if trusting {
			q.due[topic] = overdue()
			q.known.Store(topic, recorded)
		} else {
			t.sawSubscription(q, topic)
		}
	}
	return others, nil
}

func (t *Transport) sawSubscription(q *queue, topic string) {
	q.subscribed[topic] = time.Now()
	q.due[topic] = time.Now().Add(t.cfg.RefreshInterval)
	q.known.Store(topic, observed)
}

// findSubscription returns the queue's subscription or nil, and reports the loss of one that this
// transport has seen.
func (t *Transport) findSubscription(ctx context.Context, q *queue, topic string, options ...func(*sns.Options)) (*subscription, error) {
	all, err := t.subscriptions(ctx, topic, options...)
	if err != nil && kindOf(err) != missing {
		return nil, classify(err)
	}
	i := slices.IndexFunc(all, q.receives)
	q.listed[topic] = i >= 0
	if i >= 0 {
		return &all[i], nil
	}
	q.known.CompareAndSwap(topic, recorded, unverified)
	q.known.CompareAndDelete(topic, observed)
	if seen := q.subscribed[topic]; !seen.IsZero() {
		t.lostSubscription(ctx, q, topic, "after "+seen.UTC().Format(time.RFC3339))
	}
	return nil, nil
}

func (q *queue) receives(s subscription) bool { return s.endpoint == q.arn || s.arn == "" }

// restore creates a missing subscription, and reports its loss if an earlier instance has seen it.
func (t *Transport) restore(ctx context.Context, q *queue, topic string) error {
	if q.subscribed[topic].IsZero() && q.wasSubscribed(topic) {
		// Another instance may have subscribed between the first look and the reading of the tags.
		if s, err := t.findSubscription(ctx, q, topic); s != nil || err != nil {
			return err
		}
		t.lostSubscription(ctx, q, topic, "before this instance started")
	}
	if _, started := q.due[topic]; started && t.cfg.Existing && q.subscribed[topic].IsZero() {
		t.auditor.Lost(ctx, "the queue %s is not subscribed to the SNS topic %s, and misses its messages; subscribe it, and requeue them", q.name, topic)
	}
	return t.subscribe(ctx, topic, q)
}

// prepare finds or creates the queue, with its policy and tags.
func (t *Transport) prepare(ctx context.Context, q *queue, patterns []string, existed bool) error {
	url, attributes, err := t.findQueue(ctx, q)
	gone := kindOf(err) == missing
	if gone && (existed || q.created != "") {
		t.lostQueue(ctx, q)
	}
	if gone && t.cfg.Existing {
		return fmt.Errorf("the queue %s does not exist or may not be used; create it, or unset Config.Existing", q.arn)
	}
	if gone {
		url, attributes, err = t.createQueue(ctx, q)
	}
	if err != nil {
		return classify(err)
	}
	return t.adopt(ctx, q, patterns, url, attributes)
}

// adopt gives a queue that exists its policy and tags.
func (t *Transport) adopt(ctx context.Context, q *queue, patterns []string, url string, attributes map[string]string) error {
	if attributes["QueueArn"] != q.arn {
		return errOtherAccount
	}
	if q.created != "" && q.created != attributes["CreatedTimestamp"] {
		t.lostQueue(ctx, q)
	}
	q.prepared = time.Now()
	if !t.cfg.Existing {
		// A queue that has had its tags is repaired even while they cannot be read.
		repeated := q.created == attributes["CreatedTimestamp"] && len(broker.Union(q.patterns, patterns)) == len(q.patterns)
		var options []func(*awssqs.Options)
		if repeated { // the SDK's waits could use up the time for the repair
			options = append(options, retrySQSExceptThrottling)
		}
		if err := t.tag(ctx, q, url, patterns, options...); err != nil && (!repeated || kindOf(err) != throttled) {
			return err
		}
		if err := t.permit(ctx, q, url, attributes["Policy"]); err != nil {
			return err
		}
	}
	q.created = attributes["CreatedTimestamp"]
	q.patterns = broker.Union(q.patterns, patterns)
	q.url.Store(&url)
	return nil
}

func (t *Transport) findQueue(ctx context.Context, q *queue) (url string, attributes map[string]string, err error) {
	if known := q.url.Load(); known != nil {
		url = *known
	} else {
		out, err := t.sqs.GetQueueUrl(ctx, &awssqs.GetQueueUrlInput{QueueName: &q.name, QueueOwnerAWSAccountId: &t.cfg.Account})
		if err != nil {
			return "", nil, err
		}
		url = aws.ToString(out.QueueUrl)
	}
	attributes, err = t.attributes(ctx, url)
	return url, attributes, err
}

func (t *Transport) attributes(ctx context.Context, url string) (map[string]string, error) {
	out, err := t.sqs.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{QueueUrl: &url, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll}})
	if err != nil {
		return nil, err
	}
	return out.Attributes, nil
}

func (t *Transport) createQueue(ctx context.Context, q *queue) (url string, attributes map[string]string, err error) {
	// A policy that is added later can take a minute to apply.
	policy, _ := withStatement("", t.statement(q)) // an empty policy has room
	in := &awssqs.CreateQueueInput{QueueName: &q.name, Attributes: map[string]string{
		"Policy": policy, "MessageRetentionPeriod": fmt.Sprint(int(maxRetention.Seconds())),
	}}
	if !t.cfg.DotNetCAP {
		maps.Copy(in.Attributes, map[string]string{"FifoQueue": "true", "DeduplicationScope": "messageGroup", "FifoThroughputLimit": "perMessageGroupId"})
	}
	out, err := t.sqs.CreateQueue(ctx, in)
	if _, raced := errors.AsType[*types.QueueNameExists](err); raced {
		url, attributes, err = t.findQueue(ctx, q)
	} else if err != nil {
		return "", nil, err
	} else {
		url = aws.ToString(out.QueueUrl)
		attributes, err = t.attributes(ctx, url)
	}
	if kindOf(err) == missing { // a new queue can take a second to appear
		err = broker.Unavailable(err)
	}
	return url, attributes, err
}
