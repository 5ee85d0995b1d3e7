package redis

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Send implements transport.Transport with pipelines of XADD commands. A large message goes
// alone, because Redis closes the connection if it is above the server's limit.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	errs := make([]error, 0, len(msgs))
	for {
		large := slices.IndexFunc(msgs, mayExceedLimit)
		if large < 0 {
			return append(errs, t.sendPipeline(ctx, msgs)...)
		}
		errs = append(errs, t.sendPipeline(ctx, msgs[:large])...)
		errs = append(errs, t.sendLarge(ctx, msgs[large]))
		msgs = msgs[large+1:]
	}
}

// sendLarge rejects a message if a server that answers other commands closes the connection
// for it twice. Once could be the end of an outage.
func (t *Transport) sendLarge(ctx context.Context, m *transport.Message) error {
	if limit := t.serverLimit.Load(); limit > 0 && int64(t.size(m)) > limit {
		t.readSizeLimit(ctx) // an outdated limit would fail the message permanently
	}
	for range 2 {
		if err := t.sendPipeline(ctx, []*transport.Message{m})[0]; !closedByServer(err) || t.Check(ctx) != nil {
			return err
		}
		t.readSizeLimit(ctx) // it may have been lowered
	}
	return broker.Rejected(fmt.Errorf(
		"redis: the server closes the connection for a body of %d bytes; check its proto-max-bulk-len and client-query-buffer-limit", len(m.Body)))
}

func (t *Transport) sendPipeline(ctx context.Context, msgs []*transport.Message) []error {
	if err := cmp.Or(t.invalid, ctx.Err()); err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	errs := make([]error, len(msgs))
	added := make([]*goredis.StringCmd, len(msgs))
	registered := map[string]*goredis.IntCmd{}
	pipe := t.client.Pipeline()
	for i, m := range msgs {
		if err := t.Validate(m); err != nil { //nolint:contextcheck // the interface has no context
			errs[i] = broker.Permanent(err)
			continue
		}
		if t.cfg.Stream == "" && registered[m.Topic] == nil { // every time, because the server may have lost the set
			registered[m.Topic] = pipe.SAdd(ctx, t.topicsKey(), m.Topic)
		}
		added[i] = pipe.XAdd(ctx, &goredis.XAddArgs{Stream: t.streamKey(m.Topic), Values: t.encode(m)})
	}
	// go-redis obeys the deadline of a context, but not its cancellation.
	done := make(chan error, 1)
	go func() {
		_, err := pipe.Exec(ctx)
		done <- err
	}()
	var failure error
	select {
	case failure = <-done:
	case <-ctx.Done():
		return broker.AllUnavailable(len(msgs), ctx.Err())
	}
	for i, m := range msgs {
		cmd := added[i]
		if cmd == nil || failure == nil {
			continue
		}
		err := cmd.Err()
		if cmd.Val() == "" {
			err = cmp.Or(err, failure)
		}
		if registration := registered[m.Topic]; registration != nil {
			err = cmp.Or(err, registration.Err())
		}
		if hasCode(err, "OOM", "NOPERM", "WRONGTYPE") {
			errs[i] = broker.Busy(fmt.Errorf("redis: stream %s: %w", t.streamKey(m.Topic), err))
		} else {
			errs[i] = broker.Unavailable(err)
		}
	}
	return errs
}
