package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Send implements transport.Transport. It waits for the stream's acknowledgements.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	js, err := t.conn.get(ctx)
	if err == nil && (t.hasStream() && t.stream.Load() == nil || t.unconfirmed.Load()) {
		err = t.Check(ctx)
	}
	if err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	sent := t.refreshReserve(ctx, js, msgs)
	defer sent()
	return broker.SendKeyRuns(msgs,
		func(msgs []*transport.Message) []error { return t.sendInOrder(ctx, js.Conn(), msgs) },
		func(msgs []*transport.Message) []error { return t.sendInAnyOrder(ctx, js, msgs) })
}

func (t *Transport) sendInAnyOrder(ctx context.Context, js jetstream.JetStream, msgs []*transport.Message) []error {
	check := sync.OnceValue(func() error { return broker.Within(ctx, t.Check) })
	lookups := map[string]error{}
	lookup := func(subject string) error {
		if _, done := lookups[subject]; !done {
			lookups[subject] = broker.Within(ctx, func(ctx context.Context) error { return t.findStream(ctx, js, subject) })
		}
		return lookups[subject]
	}
	refusals := map[string]error{}
	errs := make([]error, len(msgs))
	futures := make([]jetstream.PubAckFuture, len(msgs))
	for i, m := range msgs {
		msg, err := t.encode(m)
		if err != nil {
			errs[i] = broker.Permanent(err)
			continue
		}
		if _, done := refusals[msg.Subject]; !done {
			refusals[msg.Subject] = t.checkStreamOf(ctx, js, msg.Subject)
		}
		if err := refusals[msg.Subject]; err != nil {
			errs[i] = t.sendError(msg.Subject, err, check, lookup)
			continue
		}
		if err := t.admit(msg, 0); err != nil {
			errs[i] = broker.Busy(err)
			continue
		}
		if err = ctx.Err(); err == nil { // on a slow link, publishing blocks
			futures[i], err = js.PublishMsgAsync(msg, jetstream.WithRetryAttempts(0))
		}
		errs[i] = broker.Unavailable(err)
	}
	// Judging a failure takes requests, so the confirmations are collected first.
	failures := make([]error, len(msgs))
	for i, future := range futures {
		if errs[i] == nil {
			failures[i] = confirmation(ctx, future)
		}
	}
	for i, err := range failures {
		if err != nil {
			subject := futures[i].Msg().Subject
			if errors.Is(err, jetstream.ErrAsyncPublishTimeout) || errors.Is(err, context.DeadlineExceeded) {
				if err = cmp.Or(denial(js.Conn(), subject), err); !isDenied(err) {
					t.unconfirmed.Store(true)
					err = fmt.Errorf("no confirmation; if the server logs a critical write error, restart it: %w", err)
				}
			}
			errs[i] = t.sendError(subject, err, check, lookup)
		}
	}
	return errs
}

// confirmation waits for the stream's answer. One that has arrived counts even after ctx has ended.
func confirmation(ctx context.Context, future jetstream.PubAckFuture) error {
	stored := future.Ok()
	select {
	case <-stored:
		return nil
	case err := <-future.Err():
		return err
	case <-ctx.Done():
		if len(stored) > 0 {
			return nil
		}
		return ctx.Err()
	}
}

// sendError distinguishes an outage from a full stream or a missing permission, which must not open
// the circuit breaker. A stream without a leader does not respond either, so a subject is
// unroutable only if lookup finds no stream for it.
func (t *Transport) sendError(subject string, err error, check func() error, lookup func(subject string) error) error {
	err = fmt.Errorf("nats: subject %s: %w", subject, err)
	switch {
	case hasCode(err, codeMessageTooLarge, codeHeadersTooLarge):
		return broker.Permanent(err)
	case isDenied(err):
		return broker.Busy(err)
	case hasCode(err, codeTooManyRequests):
		return broker.Throttled(err)
	case errors.Is(err, natsgo.ErrDisconnected) || check() != nil:
		return broker.Unavailable(err)
	case !errors.Is(err, jetstream.ErrNoStreamResponse):
		return broker.Busy(err)
	case t.cfg.plainSubjects() && errors.Is(lookup(subject), jetstream.ErrStreamNotFound):
		return fmt.Errorf("%w: %w", transport.ErrUnroutable, err)
	case t.cfg.plainSubjects() && isDenied(lookup(subject)):
		return broker.Busy(fmt.Errorf("%w: %w", err, lookup(subject)))
	}
	return broker.Unavailable(err) // the stream was missing, or is electing a leader
}

// findStream returns jetstream.ErrStreamNotFound if no stream has a subject that did not respond.
func (t *Transport) findStream(ctx context.Context, js jetstream.JetStream, subject string) error {
	err := t.try(ctx, featureLookup, func(ctx context.Context) error {
		_, err := js.StreamNameBySubject(ctx, subject)
		return err
	})
	if !isDenied(err) {
		return err
	}
	clustered := js.Conn().ConnectedClusterName() != ""
	if t.hasStream() {
		stream, err := t.ensureStream(ctx, js)
		if err != nil || overlapsAny(stream.CachedInfo().Config.Subjects, subject) {
			return err
		}
		cluster := stream.CachedInfo().Cluster
		clustered = cluster != nil && cluster.Name != ""
	}
	// A single server has no elections. A leaf node also names a cluster, and rightly counts as one:
	// the subject's stream may be at its hub, which does not respond while the link is down.
	if !clustered {
		return jetstream.ErrStreamNotFound
	}
	return err
}
