package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

var errUnconfirmed = errors.New("the broker did not confirm the record in time")

// Send implements transport.Transport. It waits for all in-sync replicas.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	if err := cmp.Or(t.invalid, ctx.Err()); err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	reachable := sync.OnceValue(func() error {
		ctx, cancel := context.WithTimeout(ctx, broker.StopTimeout)
		defer cancel()
		return cmp.Or(ctx.Err(), t.client.Ping(ctx))
	})
	sending, stop := t.untilOutage(ctx)
	defer stop()
	errs := make([]error, len(msgs))
	records, indexes := make([]*kgo.Record, 0, len(msgs)), make([]int, 0, len(msgs))
	targets := map[string]target{} // by the topic of the message
	for i, m := range msgs {
		to, known := targets[m.Topic]
		if !known {
			to = t.prepareTarget(sending, m.Topic, reachable)
			targets[m.Topic] = to
		}
		if err := t.checkSize(m); err != nil {
			errs[i] = broker.Permanent(err)
		} else if errs[i] = to.err; errs[i] == nil {
			records, indexes = append(records, t.encode(to.name, m)), append(indexes, i)
		}
	}
	for n, err := range t.produce(sending, records) {
		if err == nil {
			continue
		}
		m := msgs[indexes[n]]
		name := targets[m.Topic].name
		if isRejection(err) { // the broker refuses a whole batch for one record
			err = t.produce(sending, []*kgo.Record{t.encode(name, m)})[0]
		}
		if err == nil {
			continue
		}
		if isDeleted(err) {
			t.forgetTopic(name)
		}
		errs[indexes[n]] = sendError(fmt.Errorf("topic %s: %w", name, err), reachable)
	}
	return errs
}

// target is the Kafka topic for a message, or why there is none.
type target struct {
	name string
	err  error
}

func (t *Transport) prepareTarget(ctx context.Context, topic string, reachable func() error) target {
	if err := t.checkTopic(topic); err != nil {
		return target{err: broker.Permanent(err)}
	}
	name := t.kafkaTopic(topic)
	return target{name, sendError(t.ensureTopic(ctx, name), reachable)}
}

// untilOutage returns the context of a send. It ends early if no broker can be reached, because
// franz-go would retry until the deadline, which delays Stop and the circuit breaker.
func (t *Transport) untilOutage(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for broker.Sleep(ctx, time.Second) == nil {
			if t.client.Ping(ctx) != nil {
				cancel()
			}
		}
	})
	return ctx, func() { cancel(); watcher.Wait() }
}

// forgetTopic makes the next Send or Declare create a topic again.
func (t *Transport) forgetTopic(name string) {
	if _, known := t.topics.LoadAndDelete(name); known {
		t.client.PurgeTopicsFromClient(name)
	}
}

// produce returns one error per record. Unlike ProduceSync, it returns as soon as ctx ends.
func (t *Transport) produce(ctx context.Context, records []*kgo.Record) []error {
	type result struct {
		index int
		err   error
	}
	results := make(chan result, len(records))
	for i, r := range records {
		t.client.Produce(ctx, r, func(_ *kgo.Record, err error) { results <- result{i, err} })
	}
	errs := slices.Repeat([]error{errUnconfirmed}, len(records))
	for range records {
		select {
		case r := <-results:
			errs[r.index] = r.err
		case <-ctx.Done():
			return errs
		}
	}
	return errs
}

// sendError distinguishes an outage from the failure of one topic or partition, which must not
// open the circuit breaker.
func sendError(err error, reachable func() error) error {
	switch {
	case err == nil:
		return nil
	case isRejection(err):
		return broker.Rejected(err)
	case reachable() != nil:
		return broker.Unavailable(fmt.Errorf("%w: %w", err, reachable()))
	}
	return broker.Busy(err)
}

func isRejection(err error) bool {
	return isAny(err, kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTopicException)
}

func isDeleted(err error) bool { return isAny(err, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID) }
