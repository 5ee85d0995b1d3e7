package sqs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sns"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// route is what a sender knows about an SNS topic. SNS also confirms a message that no queue
// gets, so a message counts as sent only if a subscription that existed before it, and the queue
// of that subscription, still exist after it.
type route struct {
	topic string

	mu      sync.Mutex
	target  subscription // zero if there is none, or if listing them is denied
	refusal error        // the result of a Send while there is none
	expires time.Time    // of target and refusal
	created time.Time    // when this transport last subscribed a queue
	delays  int          // consecutive calls of delay

	listing []subscription // the last one
	listed  time.Time      // when it began
	failure error          // of the last attempt to list
	sent    int            // how many messages have counted as sent
	covered int            // how many of those a listing has followed
	since   time.Time      // the others were sent after then

	checked   time.Time // when the last successful check began
	unchecked time.Time // when a message last counted as sent without one
	trouble   error     // why the last check had no answer
	resume    time.Time // checks pause until then

	unanswered error     // the result of a Send since a check had no answer
	askAgain   time.Time // when that check may be repeated
}

func (t *Transport) routeOf(topic string) *route {
	known, _ := t.routes.LoadOrStore(topic, &route{topic: topic, since: time.Now()})
	return known.(*route)
}

// changed makes the next Send list the subscriptions again, after one was created.
func (r *route) changed(created time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expires = time.Time{}
	r.created = created
}

// deleted records that the topic does not exist, so its earlier messages went to no successor.
// It reports whether a listing has succeeded, after which declared queues have been subscribed.
func (r *route) deleted() (listed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !errors.Is(r.refusal, transport.ErrUnroutable) { // otherwise another listing would find nothing new
		r.expires = time.Time{}
	}
	r.created = time.Time{}
	r.covered = r.sent
	return !r.listed.IsZero()
}

// settled reports whether a listing has followed the last message.
func (r *route) settled() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sent == r.covered
}

// needsListing reports whether no listing has followed the last message, and the previous one has expired.
func (r *route) needsListing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sent != r.covered && !time.Now().Before(r.expires)
}

// unlistedMessages returns how many messages no listing has followed, and a time before the first.
func (r *route) unlistedMessages() (n int, since string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sent - r.covered, r.since.UTC().Format(time.RFC3339)
}

// listingDelay is how long SNS may take to list a new subscription.
const listingDelay = time.Minute

var errNotListed = broker.Busy(errors.New("SNS does not list the new subscription yet"))

// findTarget returns a subscription of the topic, or else a result of Send.
func (t *Transport) findTarget(ctx context.Context, r *route) (subscription, error) {
	r.mu.Lock()
	began, sent := time.Now(), r.sent
	previous := r.target
	refusal := r.refusal
	earlier := r.listing
	fresh := began.Before(r.expires)
	r.mu.Unlock()
	if fresh {
		return previous, refusal
	}
	all, incomplete, err := t.listForSend(ctx, r.topic)
	if incomplete {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.failure = err
		return subscription{}, t.delay(r, sendError(err))
	}
	if err != nil && kindOf(err) != missing {
		return t.keepTarget(r, err)
	}
	target, refusal := previous, error(nil)
	gone := !slices.Contains(all, previous)
	if gone || t.rank(previous) > 0 {
		target, refusal = t.chooseTarget(ctx, r.topic, all)
	}
	if gone && !slices.Contains(earlier, target) { // else the new target has got the messages
		t.reportOrphan(ctx, r, previous, all)
		t.dropTarget(ctx, r, previous)
	}
	age := t.routeAge()
	if refusal != nil {
		age = t.cfg.cacheAge()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(all) == 0 && time.Since(r.created) < listingDelay {
		refusal = errNotListed // a bus may discard what is unroutable
	}
	if target != r.target {
		r.unchecked = time.Time{}
		r.resume = time.Time{}
	}
	r.target = target
	r.refusal = refusal
	r.expires = time.Now().Add(age)
	r.listing = all
	r.listed = began
	r.delays = 0
	r.failure = nil
	r.covered = max(r.covered, sent)
	r.since = began
	return target, refusal
}

// maxDoublings limits the growth of a delay.
const maxDoublings = 3

// delay makes a refusal stand for the next sends, whose listings would keep the account's quota
// exhausted. An outage is left to the circuit breaker. The caller holds the route's lock.
func (t *Transport) delay(r *route, refusal error) error {
	if !errors.Is(refusal, transport.ErrUnavailable) {
		age := t.cfg.cacheAge() << min(r.delays, maxDoublings)
		r.refusal = refusal
		r.expires = time.Now().Add(age + jitter(age/4))
		r.delays++
	}
	return refusal
}

// keepTarget lets messages go to a known subscription after a listing has failed. What a declared queue
// knows cannot be checked, so it needs Config.AllowLoss. It counts only until the first listing, because the
// subscription may since have been found missing.
func (t *Transport) keepTarget(r *route, err error) (subscription, error) {
	age := t.routeAge()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = err
	if r.target.arn == "" {
		known := t.knownTarget(r.topic)
		if kind := kindOf(err); !t.cfg.AllowLoss || known.endpoint == "" || !r.listed.IsZero() || kind != throttled && kind != outage {
			return subscription{}, t.delay(r, sendError(err))
		}
		// Sends are unchecked until a listing succeeds.
		r.target = known
		r.trouble = err
		age /= listingBudget
	}
	r.refusal = nil
	r.expires = time.Now().Add(age)
	return r.target, nil
}

// reportOrphan reports the messages that were checked against a subscription which the topic no longer
// lists. AWS can keep those of a deleted topic for hours, and a new topic of that name does not use them.
func (t *Transport) reportOrphan(ctx context.Context, r *route, target subscription, all []subscription) {
	n, since := r.unlistedMessages()
	if n == 0 || target.endpoint == "" {
		return
	}
	if target.arn == "" && slices.ContainsFunc(all, func(s subscription) bool { return s.endpoint == target.endpoint }) {
		return // it is a knownTarget
	}
	if kind := kindOf(t.probe(ctx, target)); kind == missing || kind == denied {
		return
	}
	t.auditor.Lost(ctx, "the SNS topic %s was deleted and created again, or has otherwise lost its subscription of %s; requeue the %d messages that were sent since %s",
		r.topic, target.endpoint, n, since)
}

// rank is lower for a subscription that can be checked more fully. Only its owner may read one.
func (t *Transport) rank(s subscription) int {
	switch {
	case strings.HasPrefix(s.endpoint, t.arn("sqs", t.cfg.Prefix)):
		return 0
	case s.owner == t.cfg.Account:
		return 1
	default:
		return 2
	}
}

// chooseTarget passes over subscriptions whose queue was deleted, which AWS keeps.
func (t *Transport) chooseTarget(ctx context.Context, topic string, all []subscription) (subscription, error) {
	refusal := t.unroutable(topic)
	slices.SortStableFunc(all, func(a, b subscription) int { return cmp.Compare(t.rank(a), t.rank(b)) })
	for _, s := range all {
		err := t.probe(ctx, s)
		if kindOf(err) != missing {
			return s, nil
		}
		refusal = t.brokenTarget(topic, s, err)
	}
	return subscription{}, refusal
}

func (t *Transport) unroutable(topic string) error {
	return fmt.Errorf("%w: the SNS topic %s does not exist or has no subscription", transport.ErrUnroutable, t.arn("sns", topic))
}

// brokenTarget is not ErrUnroutable, which a bus may discard: SQS can also report a queue as
// missing to a caller without permission.
func (t *Transport) brokenTarget(topic string, s subscription, err error) error {
	return broker.Busy(fmt.Errorf("the SNS topic %s does not reach %s: %w; start that group, delete its subscription, or grant sqs:GetQueueUrl",
		t.arn("sns", topic), s.endpoint, err))
}

// checkTarget returns a result for n messages that SNS has confirmed, unless their target still exists.
// They count as sent without an answer if the check is forbidden, or if the Send has no time left for it:
// on a slow link the same messages would be repeated forever.
func (t *Transport) checkTarget(ctx context.Context, r *route, target subscription, n int) error {
	if target.endpoint == "" {
		return nil
	}
	r.mu.Lock()
	began, err := time.Now(), r.trouble
	paused := began.Before(r.resume) || target.arn == ""
	r.mu.Unlock()
	if !paused {
		if err = t.probeWithinQuota(ctx, target); kindOf(err) == missing {
			t.dropTarget(ctx, r, target)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.checked = began
	case target != r.target && target.arn != "" || kindOf(err) == missing:
		return t.brokenTarget(r.topic, target, err)
	case paused:
		r.unchecked = began
	case t.needsAnswer(ctx, err):
		return t.awaitAnswer(r, err)
	case kindOf(err) == denied:
		r.unchecked = began
		r.trouble = classify(err)
		r.resume = time.Now().Add(t.cfg.RefreshInterval)
	default:
		r.unchecked = began
		r.trouble = err
		r.resume = time.Now().Add(max(t.cfg.cacheAge(), 3*time.Since(began)))
	}
	r.sent += n
	return nil
}

// dropTarget forgets a target that was deleted, and reports the messages that may have missed it.
func (t *Transport) dropTarget(ctx context.Context, r *route, target subscription) {
	r.mu.Lock()
	current := target.arn != "" && target == r.target
	lost := current && r.unchecked.After(r.checked)
	if current {
		r.target = subscription{}
		r.expires = time.Time{}
		r.unchecked = time.Time{}
	}
	r.mu.Unlock()
	if lost {
		t.auditor.Lost(ctx, "%s or its subscription to the SNS topic %s was deleted while sends could not be checked; requeue the messages that were sent since then", target.endpoint, r.topic)
	}
}

// probe checks that a subscription exists and, if it has the transport's prefix, its queue.
func (t *Transport) probe(ctx context.Context, s subscription) error {
	if s.arn == "" {
		return nil
	}
	// Retries would delay the messages, and use up the SDK's quota of retries for them.
	var queueErr error
	var lookup sync.WaitGroup
	if name, ok := strings.CutPrefix(s.endpoint, t.arn("sqs", "")); ok && strings.HasPrefix(name, t.cfg.Prefix) {
		lookup.Go(func() {
			in := &awssqs.GetQueueUrlInput{QueueName: &name, QueueOwnerAWSAccountId: &t.cfg.Account}
			_, queueErr = t.sqs.GetQueueUrl(ctx, in, onceSQS)
		})
	}
	_, err := t.sns.GetSubscriptionAttributes(ctx, &sns.GetSubscriptionAttributesInput{SubscriptionArn: &s.arn}, onceSNS)
	lookup.Wait()
	if err == nil || kindOf(queueErr) == missing {
		return queueErr
	}
	return err
}

// risk returns a note if the last messages have counted as sent without a check.
func (r *route) risk() (note string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fmt.Sprintf("SNS discards messages without a queue, which could not be checked for the topic %s: %v",
		r.topic, withoutRequestID(r.trouble)), r.unchecked.After(r.checked)
}
