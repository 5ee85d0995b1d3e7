package redis

import (
	"cmp"
	"context"
	"fmt"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Send implements transport.Transport with one pipeline of XADD commands.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	if err := cmp.Or(t.invalid, ctx.Err()); err != nil {
		return broker.AllUnavailable(len(msgs), err)
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	errs := make([]error, len(msgs))
	added := make([]*goredis.StringCmd, len(msgs))
	registered := map[string]*goredis.IntCmd{}
	pipe := t.client.Pipeline()
	for i, m := range msgs {
		if err := t.Validate(m); err != nil {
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
	for i, cmd := range added {
		if cmd == nil || failure == nil {
			continue
		}
		err := cmd.Err()
		if cmd.Val() == "" {
			err = cmp.Or(err, failure)
		}
		if registration := registered[msgs[i].Topic]; registration != nil {
			err = cmp.Or(err, registration.Err())
		}
		if hasCode(err, "OOM", "NOPERM", "WRONGTYPE") {
			errs[i] = broker.Busy(fmt.Errorf("redis: stream %s: %w", t.streamKey(msgs[i].Topic), err))
		} else {
			errs[i] = broker.Unavailable(err)
		}
	}
	return errs
}
