package sqs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"time"

	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// maxPoll is the longest that SQS waits for a message.
	maxPoll = 20 * time.Second
	// maxPostponement is how long a message waits when the group's patterns cannot be read.
	maxPostponement = 5 * time.Second
	// attemptLife is how long SQS remembers the id of a poll.
	attemptLife = 5 * time.Minute
	// maxAttempts is how many failed polls of a queue are remembered.
	maxAttempts = 64
)

// attempt identifies a poll of a FIFO queue. Repeating it returns the messages of a lost reply,
// which would otherwise stay hidden for the lease.
type attempt struct {
	id      *string
	expires time.Time
}

// reader is the state of one Receive call.
type reader struct {
	*Transport

	src   transport.Source
	queue *queue
	url   *string

	// Only the goroutine that fetches uses these.
	patterns       []string
	patternsErr    error
	patternsExpire time.Time
}

// Receive implements transport.Transport.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if !t.cfg.DotNetCAP { // a FIFO queue
		broker.KeepsKeys(src)
	}
	q, err := t.queueOf(src)
	if err == nil {
		err = (&reader{Transport: t, src: src, queue: q}).run(ctx, deliver)
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (r *reader) run(ctx context.Context, deliver func(context.Context, []transport.Delivery)) error {
	err := r.declare(ctx, r.queue, r.src.Topics)
	if r.url = r.queue.url.Load(); r.url == nil || err != nil && !r.queue.hasDeclared(r.src.Topics) {
		return cmp.Or(err, broker.Unavailable(errDeleted))
	}
	r.report(ctx, err)
	r.queue.receivers.Add(1)
	defer r.queue.receivers.Add(-1)
	receiver := broker.Receiver[types.Message]{
		Fetch: r.fetch, Ack: r.ack, Partition: messageGroup, Decode: r.incoming,
		Renew: func(ctx context.Context, held []types.Message) error {
			_, lease := r.queue.pace.next()
			return r.hide(ctx, held, lease)
		},
		RenewInterval: r.cfg.Lease / 3,
		Maintain: func(limited context.Context) error {
			r.report(ctx, r.recheck(limited, r.queue))
			return nil
		},
		MaintainInterval: r.cfg.RefreshInterval / listingBudget,
		Release:          func(ctx context.Context, held []types.Message) { _ = r.hide(ctx, held, 0) }, // else they return after the lease
	}
	if r.cfg.Topic != "" && !r.cfg.Existing {
		receiver.Patterns = r.groupPatterns
		receiver.Key = messageGroup
		receiver.Postpone = func(ctx context.Context, undecided []types.Message) {
			_ = r.hide(ctx, undecided, int32(min(maxPostponement, r.cfg.Lease).Seconds())) // else they return after the lease
		}
	}
	err = receiver.Run(ctx, r.src, deliver)
	if kindOf(err) == missing {
		r.queue.url.Store(nil) // the next Receive looks for the queue
	}
	return err
}

// messageGroup returns the id within which a FIFO queue keeps a message in order.
func messageGroup(m types.Message) string {
	return m.Attributes[string(types.MessageSystemAttributeNameMessageGroupId)]
}

// report records the result of a check. Once declared, a queue is read despite a failure.
func (r *reader) report(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if previous := r.queue.trouble.Swap(&err); err != nil && (previous == nil || *previous == nil) {
		r.cfg.Logger.WarnContext(ctx, "a queue could not be checked or repaired", slog.String("queue", r.queue.name), slog.Any("err", err))
	}
}

func (r *reader) fetch(ctx context.Context, limit int) ([]types.Message, error) {
	wait := min(maxPoll, r.cfg.Lease)
	ctx, cancel := context.WithTimeout(ctx, wait+broker.Timeout)
	defer cancel()
	batch, lease := r.queue.pace.next()
	poll := r.nextAttempt()
	out, err := r.sqs.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
		QueueUrl: r.url, MessageAttributeNames: []string{"All"}, ReceiveRequestAttemptId: poll.id,
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameMessageGroupId},
		MaxNumberOfMessages:         int32(min(limit, batch)), //nolint:gosec // at most maxBatch
		WaitTimeSeconds:             int32(wait.Seconds()), VisibilityTimeout: lease,
	})
	if err != nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			r.queue.pace.timedOut() // the same reply could time out again
		} else if kind := kindOf(err); kind == outage || kind == throttled {
			r.queue.remember(poll, time.Duration(lease)*time.Second)
		}
		return nil, classify(err)
	}
	if answered, ok := awsmiddleware.GetResponseAt(out.ResultMetadata); ok && len(out.Messages) > 0 {
		r.queue.pace.fetched(len(out.Messages), time.Since(answered))
	}
	return out.Messages, nil
}

// remember keeps a failed poll for one lease. Each repetition hides its messages again, also from
// receivers that could get them.
func (q *queue) remember(poll attempt, lease time.Duration) {
	if end := time.Now().Add(lease); end.Before(poll.expires) {
		poll.expires = end
	}
	select {
	case q.attempts <- poll:
	default:
	}
}

// nextAttempt returns a failed poll to repeat, or else a new one.
func (r *reader) nextAttempt() attempt {
	if r.cfg.DotNetCAP {
		return attempt{}
	}
	select {
	case failed := <-r.queue.attempts:
		if time.Now().Before(failed.expires) {
			return failed
		}
	default:
	}
	return attempt{id: new(rand.Text()), expires: time.Now().Add(attemptLife - maxPoll)}
}

// topicOf returns the topic of a foreign message from an SNS topic, or from an unknown source. If
// that is uncertain it returns a name for the source, and the inbox keeps the message as unmatched.
func (r *reader) topicOf(arn string) string {
	if r.cfg.Topic != "" {
		return r.cfg.Topic
	}
	name := arn[strings.LastIndexByte(arn, ':')+1:]
	candidates := slices.DeleteFunc(broker.Union(r.src.Topics, nil), func(topic string) bool { return arn != "" && r.topicName(topic) != name })
	if len(candidates) == 1 {
		return candidates[0]
	}
	return cmp.Or(arn, r.queue.arn)
}

// groupPatterns returns the patterns of all instances, and the topic of messages that name none.
// With an error it returns those that it has read before.
func (r *reader) groupPatterns(ctx context.Context) ([]string, error) {
	now := time.Now()
	if now.Before(r.patternsExpire) {
		return r.patterns, r.patternsErr
	}
	tags, err := r.tags(ctx, *r.url, onceSQS)
	r.patterns = broker.Union(r.patterns, append(tagged(tags, tagPatterns), r.cfg.Topic))
	r.patternsErr = err
	r.patternsExpire = now.Add(r.cfg.cacheAge())
	if err == nil {
		r.queue.risks.Delete("")
		return r.patterns, nil
	}
	r.patternsExpire = r.patternsExpire.Add(4*time.Since(now) + jitter(r.cfg.cacheAge()))
	r.queue.risks.Store("", []string{fmt.Sprintf("messages of other topics hold up their keys in the queue %s, because its tags could not be read: %v",
		r.queue.name, withoutRequestID(err))})
	return r.patterns, err
}

func (r *reader) ack(ctx context.Context, acked []types.Message) error {
	defer func(began time.Time) { r.queue.pace.deleted(time.Since(began)) }(time.Now())
	return inBatches(acked, func(batch []types.Message) ([]types.BatchResultErrorEntry, error) {
		in := &awssqs.DeleteMessageBatchInput{QueueUrl: r.url}
		for i, m := range batch {
			in.Entries = append(in.Entries, types.DeleteMessageBatchRequestEntry{Id: new(strconv.Itoa(i)), ReceiptHandle: m.ReceiptHandle})
		}
		out, err := r.sqs.DeleteMessageBatch(ctx, in)
		if err != nil {
			return nil, err
		}
		return out.Failed, nil
	})
}

// hide sets the seconds after which other receivers may get the messages.
func (r *reader) hide(ctx context.Context, held []types.Message, seconds int32) error {
	return inBatches(held, func(batch []types.Message) ([]types.BatchResultErrorEntry, error) {
		in := &awssqs.ChangeMessageVisibilityBatchInput{QueueUrl: r.url}
		for i, m := range batch {
			in.Entries = append(in.Entries, types.ChangeMessageVisibilityBatchRequestEntry{
				Id: new(strconv.Itoa(i)), ReceiptHandle: m.ReceiptHandle, VisibilityTimeout: seconds,
			})
		}
		out, err := r.sqs.ChangeMessageVisibilityBatch(ctx, in)
		if err != nil {
			return nil, err
		}
		return out.Failed, nil
	})
}

// inBatches makes a request for each batch. An expired receipt is no error: the message has been
// deleted or is delivered again.
func inBatches(all []types.Message, request func([]types.Message) ([]types.BatchResultErrorEntry, error)) error {
	return concurrently(slices.Collect(slices.Chunk(all, maxBatch)), maxRequests, func(batch []types.Message) error {
		failed, err := request(batch)
		for _, entry := range failed {
			if err := entryError(entry.Code, entry.Message); kindOf(err) != invalid {
				return classify(err)
			}
		}
		return classify(err)
	})
}
