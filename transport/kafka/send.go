package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// outgoing is a record on its way to the broker.
type outgoing struct {
	topic  string             // the Kafka topic
	encode func() *kgo.Record // anew for each attempt, because the client may still hold the last
	err    error

	keyed         bool // it is a message whose key selects its partition
	keyPartitions int  // among that many, or among all if this is 0

	after   *outgoing // the previous message of its topic and key in the Send
	stored  bool      // set by directProducer
	retried bool      // the last attempt will be followed by another
}

type topicKey struct{ topic, key string }

// Send implements transport.Transport. It waits for all in-sync replicas.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	if err := cmp.Or(t.invalid, ctx.Err()); err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	errs, records := make([]error, len(msgs)), make([]outgoing, len(msgs))
	valid := make([]*outgoing, 0, len(msgs))
	names := map[string]string{} // by the topic of the message
	last := map[topicKey]*outgoing{}
	for i, m := range msgs {
		if key := (topicKey{m.Topic, m.Headers[transport.HeaderKey]}); key.key != "" && len(msgs) > 1 {
			records[i].after, last[key] = last[key], &records[i]
		}
		name, known := names[m.Topic]
		if !known {
			if err := t.checkTopic(m.Topic); err != nil {
				errs[i] = broker.Permanent(err)
				continue
			}
			name = t.kafkaTopic(m.Topic)
			names[m.Topic] = name
		}
		if err := t.checkSize(m); err != nil {
			errs[i] = broker.Permanent(err)
			continue
		}
		records[i].topic = name
		records[i].keyed = t.key(m) != nil
		records[i].encode = func() *kgo.Record { return t.encode(name, m) }
		valid = append(valid, &records[i])
	}
	t.store(ctx, valid)
	if failed := slices.DeleteFunc(valid, func(r *outgoing) bool { return r.err == nil }); len(failed) > 0 {
		t.explain(ctx, failed)
	}
	for i, r := range records {
		errs[i] = cmp.Or(errs[i], r.err)
	}
	return errs
}

// store creates the topics of records, produces them, and sets their errors.
func (t *Transport) store(ctx context.Context, records []*outgoing) {
	ctx, progress, stop := t.whileProgressing(ctx)
	defer stop()
	for wait := settleInterval; ; wait = min(2*wait, time.Second) {
		records = t.attempt(ctx, t.withTopics(ctx, records), progress)
		if len(records) == 0 || broker.Sleep(ctx, wait) != nil {
			return
		}
	}
}

// attempt produces records once, and returns those that may succeed in a moment.
func (t *Transport) attempt(ctx context.Context, records []*outgoing, progress func()) (again []*outgoing) {
	errs, changed := t.producer.produce(ctx, records, progress)
	for i, err := range errs {
		r := records[i]
		switch {
		case err == nil:
			r.err = nil
			continue
		case isDenied(err):
			err = fmt.Errorf("%w (grant Write)", err)
		case isUnknownTopic(err):
			t.forgetTopic(r.topic)
		}
		if r.err == nil || errors.Is(r.err, errBehind) || !errors.Is(err, errUnconfirmed) { // otherwise the previous reason says more
			r.err = fmt.Errorf("topic %s: %w", r.topic, err)
		}
		// The client gives up sooner than an election ends, and the outbox may wait for minutes.
		r.retried = changed[i] || !needsOperator(err) && !errors.Is(err, kgo.ErrRecordTimeout)
		if errors.Is(err, errBehind) {
			r.retried = r.after.retried
		}
		if r.retried {
			again = append(again, r)
		}
	}
	return again
}

// whileProgressing returns the context of a send. It ends when confirmations stop, and early if
// no broker can be reached, which would otherwise delay Stop and the circuit breaker.
func (t *Transport) whileProgressing(ctx context.Context) (_ context.Context, progress, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var confirmed atomic.Bool
	var watchers sync.WaitGroup
	watchers.Go(func() {
		defer cancel()
		for last := time.Now(); broker.Sleep(ctx, time.Second) == nil; {
			if confirmed.Swap(false) {
				last = time.Now()
			} else if time.Since(last) >= t.cfg.requestTimeout() {
				return
			}
		}
	})
	watchers.Go(func() {
		defer cancel()
		for broker.Sleep(ctx, time.Second) == nil && t.reachable(ctx) == nil { //nolint:revive // the condition does the work
		}
	})
	return ctx, func() { confirmed.Store(true) }, func() { cancel(); watchers.Wait() }
}

// reachable returns an error during an outage, but not on a saturated link.
func (t *Transport) reachable(ctx context.Context) error {
	if err := ping(ctx, t.client); err != nil && !t.link.slow(err) {
		return err
	}
	return nil
}

// explain classifies the errors of records. The failure of one topic or partition is no outage,
// and must not open the circuit breaker.
func (t *Transport) explain(ctx context.Context, failed []*outgoing) {
	limited, cancel := context.WithTimeout(ctx, broker.StopTimeout)
	defer cancel()
	outage := sync.OnceValue(func() error { return cmp.Or(ctx.Err(), t.reachable(limited), ctx.Err()) })
	causes := sync.OnceValue(func() map[string]string { return t.silenceCauses(limited, failed) })
	for _, r := range failed {
		switch err := withRemedy(r.err); {
		case isRejection(err):
			r.err = broker.Rejected(err)
		case outage() != nil:
			r.err = broker.Unavailable(fmt.Errorf("%w: %w", err, outage()))
		case errors.Is(err, errUnconfirmed) && causes()[r.topic] == quotaExceeded:
			r.err = broker.Throttled(fmt.Errorf("%w (%s)", err, quotaExceeded))
		case errors.Is(err, errUnconfirmed) && causes()[r.topic] != "":
			r.err = broker.Busy(fmt.Errorf("%w (%s)", err, causes()[r.topic]))
		default:
			r.err = broker.Busy(err)
		}
	}
}

// silenceCauses returns, by topic, what may have kept the broker from confirming records.
func (t *Transport) silenceCauses(ctx context.Context, failed []*outgoing) map[string]string {
	causes, names := map[string]string{}, make([]string, len(failed))
	for i, r := range failed {
		names[i] = r.topic
		if t.link.throttled() {
			causes[r.topic] = quotaExceeded
		}
	}
	topics, _ := t.describe(ctx, broker.Union(names, nil)) // without an answer there is no cause to add
	for _, topic := range topics {
		for _, p := range topic.partitions {
			if len(p.ISR) < len(p.Replicas) {
				causes[topic.name] = fmt.Sprintf("partition %d has %d of %d replicas in sync", p.Partition, len(p.ISR), len(p.Replicas))
			}
		}
		if index, found := topic.leaderless(); found {
			causes[topic.name] = fmt.Sprintf("partition %d has no leader", index)
		}
	}
	return causes
}
