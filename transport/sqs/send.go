package sqs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// outgoing is a message of a Send, and the place for its result.
type outgoing struct {
	content

	topic    string // of SNS
	group    string // of FIFO messages
	optional bool   // see transport.IsOptional
	result   *error
	target   subscription // only in the first message of a topic
}

// Send implements transport.Transport.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	err := cmp.Or(t.usable(), ctx.Err())
	if settled := t.settled.Load(); err == nil && settled != nil {
		err = broker.Sleep(ctx, time.Until(*settled))
	}
	if err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	errs, limit := make([]error, len(msgs)), maxRequests
	byTopic, groups := map[string][]outgoing{}, map[string]bool{}
	for i, m := range msgs {
		c, err := t.encode(m)
		if err != nil {
			errs[i] = broker.Permanent(err)
			continue
		}
		// Messages without a key do not wait for each other.
		o := outgoing{content: c, topic: t.topicName(m.Topic), group: digest(cmp.Or(m.Headers[transport.HeaderKey], m.ID)), result: &errs[i]}
		o.optional = transport.IsOptional(ctx, m.Topic)
		if groups[o.group] {
			limit = 1 // concurrent requests could reorder the key
		}
		byTopic[o.topic] = append(byTopic[o.topic], o)
		groups[o.group] = true
	}
	t.sendAll(ctx, byTopic, limit)
	return errs
}

// sendAll sets the result of each message. It publishes at most limit batches at a time.
func (t *Transport) sendAll(ctx context.Context, byTopic map[string][]outgoing, limit int) {
	// An outage ends the remaining requests, each of which could wait for its timeout.
	sending, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	fail := func(all []outgoing, err error) {
		if errors.Is(err, transport.ErrUnavailable) {
			giveUp(err)
			err = broker.Unavailable(context.Cause(sending))
		}
		for _, o := range all {
			*o.result = err
		}
	}
	topics := slices.Collect(maps.Values(byTopic))
	_ = concurrently(topics, maxRequests, func(all []outgoing) (err error) {
		r := t.routeOf(all[0].topic)
		if all[0].target, err = t.findTarget(sending, r); err == nil {
			err = t.checkAnswers(sending, r, all[0].target)
		}
		if errors.Is(err, transport.ErrUnroutable) { // an archive, or a subscription that is not listed yet, can get the optional ones
			all = slices.DeleteFunc(slices.Clone(all), func(o outgoing) bool { return o.optional })
		}
		fail(all, err)
		return nil
	})
	quota := throttle{until: time.Now().Add(maxThrottled)}
	_ = concurrently(batches(byTopic), limit, func(batch []outgoing) error {
		if err := quota.repeat(sending, func() error { return t.publish(sending, batch) }); err != nil {
			fail(batch, err)
		}
		return nil
	})
	_ = concurrently(topics, maxRequests, func(all []outgoing) error {
		first := all[0]
		if confirmed := slices.DeleteFunc(all, func(o outgoing) bool { return *o.result != nil }); len(confirmed) > 0 {
			fail(confirmed, t.checkTarget(ctx, t.routeOf(first.topic), first.target, len(confirmed)))
		}
		return nil
	})
}

// batches divides the messages that have not failed into requests.
func batches(byTopic map[string][]outgoing) (all [][]outgoing) {
	for _, msgs := range byTopic {
		msgs = slices.DeleteFunc(slices.Clone(msgs), func(o outgoing) bool { return *o.result != nil })
		for len(msgs) > 0 {
			n, size := 1, msgs[0].size()
			for ; n < min(len(msgs), maxBatch) && size+msgs[n].size() <= maxMessageBytes; n++ {
				size += msgs[n].size()
			}
			all = append(all, msgs[:n])
			msgs = msgs[n:]
		}
	}
	return all
}

var errUnanswered = broker.Busy(errors.New("SNS has reported neither success nor failure for the message"))

// publish sets the result of each message, or returns one for all.
func (t *Transport) publish(ctx context.Context, batch []outgoing) error {
	in := &sns.PublishBatchInput{TopicArn: new(t.arn("sns", batch[0].topic))}
	for i, o := range batch {
		in.PublishBatchRequestEntries = append(in.PublishBatchRequestEntries, t.entry(strconv.Itoa(i), o))
	}
	out, err := t.sns.PublishBatch(ctx, in, retryExceptThrottling)
	switch kind := kindOf(err); {
	case kind == invalid && len(batch) > 1: // find the message that is at fault
		for i, o := range batch {
			if err := t.publish(ctx, batch[i:i+1]); err != nil {
				*o.result = err
			}
		}
		return nil
	case kind == invalid:
		return broker.Rejected(err)
	case kind == missing:
		if !t.routeOf(batch[0].topic).deleted() {
			return broker.Busy(err) // a bus may discard what is unroutable
		}
		return t.unroutable(batch[0].topic)
	case kind == throttled:
		t.throttled.Store(new(time.Now()))
		return sendError(err)
	case err != nil:
		return sendError(err)
	}
	results := map[string]error{}
	for _, stored := range out.Successful {
		results[aws.ToString(stored.Id)] = nil
	}
	for _, failed := range out.Failed {
		err := entryError(failed.Code, failed.Message)
		switch id := aws.ToString(failed.Id); kindOf(err) {
		case invalid:
			results[id] = broker.Rejected(err)
		case throttled:
			t.throttled.Store(new(time.Now()))
			results[id] = broker.Throttled(err)
		default:
			results[id] = broker.Busy(err)
		}
	}
	for i, o := range batch {
		var answered bool
		if *o.result, answered = results[strconv.Itoa(i)]; !answered {
			*o.result = errUnanswered
		}
	}
	return nil
}

func (t *Transport) entry(id string, o outgoing) types.PublishBatchRequestEntry {
	e := types.PublishBatchRequestEntry{Id: &id, Message: &o.text, MessageAttributes: map[string]types.MessageAttributeValue{}}
	for name, value := range o.attributes {
		e.MessageAttributes[name] = types.MessageAttributeValue{DataType: new(attributeType), StringValue: &value}
	}
	if !t.cfg.DotNetCAP {
		// With the message's id as the token, SNS would discard a requeued message.
		e.MessageGroupId = &o.group
		e.MessageDeduplicationId = new(rand.Text())
	}
	return e
}
