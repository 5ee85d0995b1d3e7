package cap

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/consumer/fanout"
	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/diag/clip"
	"github.com/capbus/gocap/internal/message/payload"
	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/util/nilcheck"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Errors of WaitReply.
var (
	// ErrNoReply means that the wait has ended first. The request may still be handled, so ask again later.
	ErrNoReply = fanout.ErrNoReply
	// ErrReplyTooLarge means that the request was handled, but the body of its reply exceeds 1 MiB.
	ErrReplyTooLarge = fanout.ErrTooLarge
	// ErrReplyErased means that the request was handled, but an operator has erased or deleted its reply.
	ErrReplyErased = fanout.ErrErased
)

// defaultReplyWait applies without a deadline, because a handler that fails sends no reply.
const defaultReplyWait = 30 * time.Second

// WaitReply returns the reply to the request that was published with WithID(requestID) and WithReplyTo(topic),
// for the tenant of ctx. The bus must be running with subscribe.Replies(topic). Any instance that shares the
// tables can ask, any number of times, until 10 minutes after the reply has arrived. Of several replies, it
// returns the latest so far. R may be *Message.
//
// It returns ErrNoReply when ctx ends, after 30 seconds if ctx has no deadline, or when the bus stops. That
// does not withdraw the request. Call it after the commit: it refuses the context of a handler or a transaction.
func WaitReply[R any](ctx context.Context, bus *Bus, topic, requestID string) (reply R, err error) {
	m, codec, err := bus.waitReply(ctx, topic, requestID)
	if raw, ok := any(&reply).(**Message); ok && err == nil {
		*raw = m
	} else if err == nil {
		decoder := payload.NewDecoder(reflect.TypeFor[R](), codec)
		decoder.RefuseNull = bus.opts.ValidateMessages
		if err = decoder.Decode(m, bus.opts.MaxReceivedBodySize, &reply); err == nil && bus.opts.ValidateMessages {
			err = wire.Validate(reply)
		}
		if err != nil {
			err = fmt.Errorf("the reply is not a valid %s: %w", reflect.TypeFor[R](), err)
		}
	}
	if err != nil {
		var none R
		return none, fmt.Errorf("cap: wait for the reply to %.40q on %.255s: %w", requestID, topic, clip.Error(err))
	}
	return reply, nil
}

func (b *Bus) waitReply(ctx context.Context, topic, requestID string) (*Message, transport.Codec, error) {
	if err := b.mayWait(ctx); err != nil {
		return nil, nil, err
	}
	request, err := storage.ParseID(requestID)
	if err != nil {
		return nil, nil, fmt.Errorf("%w; pass the id that the request has got with WithID", err)
	}
	e := b.engines.Load()
	if e == nil {
		return nil, nil, ErrNotRunning
	}
	topic = consumer.WithPrefix(b.opts.TopicNamePrefix, topic)
	i := slices.IndexFunc(e.replyRoutes, func(rt consumer.Route) bool { return transport.Match(rt.Topic, topic) })
	if i < 0 || transport.IsPattern(topic) {
		return nil, nil, errors.New("the bus does not receive replies on this topic; add subscribe.Replies for it")
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultReplyWait)
		defer cancel()
	}
	rec, err := e.replies.Wait(ctx, topic, request)
	if err != nil {
		return nil, nil, err
	}
	m := identity.Message(rec)
	return m, e.replyRoutes[i].ReplyCodec, b.decrypter().Await(ctx, m)
}

func (b *Bus) mayWait(ctx context.Context) error {
	switch {
	case b == nil:
		return ErrNoBus
	case BusFromContext(ctx) != nil:
		return errors.New("a handler must not wait, because its request is sent only after it returns; subscribe to the reply, or use a saga")
	case b.carriesTx(ctx):
		return errors.New("the context carries a transaction, and the request is sent only after its commit; commit first, and wait with another context")
	case tenant.From(ctx) != "" && b.opts.TenantHeader == "":
		return tenant.ErrNoHeader
	}
	return nil
}

func (b *Bus) carriesTx(ctx context.Context) bool {
	if tx := ctx.Value(txKey{}); !nilcheck.IsNil(tx) && tx != NoTx {
		return true
	}
	_, err := b.opts.Storage.Bind(ctx) // with MongoDB, the context is the transaction
	return err == nil
}
