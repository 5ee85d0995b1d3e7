package processor

import (
	"context"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Trace holds hooks for tracing, metrics and auditing of outgoing messages. Nil hooks
// are skipped. Hooks run concurrently on the sending goroutines, so they must be fast.
// They must not modify their arguments unless noted. A panic is logged and ignored.
type Trace struct {
	// Publish is called for each message, in order, before it is stored. It may add to
	// m.Headers, which are validated afterwards. Changing the header of the id, topic or
	// key makes the call fail.
	Publish func(ctx context.Context, m *transport.Message)
	// Publishing is called after Publish, once for all messages that are stored together, and
	// may also add headers. done, if not nil, receives the result of storing them. The caller's
	// transaction may still roll back.
	Publishing func(ctx context.Context, msgs []*transport.Message) (done func(err error))
	// Send is called before a batch is sent, and returns the context for the send. done,
	// if not nil, receives one result per message; nil means confirmed.
	Send func(ctx context.Context, msgs []*transport.Message) (sending context.Context, done func(errs []error))
	// Settled is called after the outcome of a row was recorded. stored is false if this
	// instance no longer owned the row.
	Settled func(rec *storage.Record, o storage.Outcome, stored bool)
	// TakenOver is called when this instance takes over rows without a live owner.
	TakenOver func(ctx context.Context, recs []*storage.Record)
	// Breaker is called with the cause when an unavailable broker pauses sending, and with
	// nil when sending resumes.
	Breaker func(ctx context.Context, cause error)
	// Collected is called after expired rows have been deleted.
	Collected func(ctx context.Context, box storage.Box, rows int)
}

// TracePublish calls the hook Publish, if there is one.
func TracePublish(ctx context.Context, t *Trace, log *ratelog.Logger, m *transport.Message) {
	if t != nil && t.Publish != nil {
		log.Guard(ctx, "Publish", func() { t.Publish(ctx, m) })
	}
}

func (t *Trace) send(ctx context.Context, log *ratelog.Logger, msgs []*transport.Message) (context.Context, func(errs []error)) {
	none := func([]error) {}
	if t == nil || t.Send == nil {
		return ctx, none
	}
	sending, done := ctx, none
	log.Guard(ctx, "Send", func() {
		if c, f := t.Send(ctx, msgs); f != nil {
			sending = c
			done = f
		} else {
			sending = c
		}
	})
	if sending == nil {
		sending = ctx
	}
	return sending, func(errs []error) { log.Guard(ctx, "Send", func() { done(errs) }) }
}

func (t *Trace) settled(log *ratelog.Logger) func(rec *storage.Record, o storage.Outcome, stored bool) {
	if t == nil || t.Settled == nil {
		return nil
	}
	return func(rec *storage.Record, o storage.Outcome, stored bool) {
		ctx := context.Background() //nolint:forbidigo // outcomes of many requests are stored at once
		log.Guard(ctx, "Settled", func() { t.Settled(rec, o, stored) })
	}
}

func (t *Trace) takenOver(log *ratelog.Logger) func(ctx context.Context, recs []*storage.Record) {
	if t == nil || t.TakenOver == nil {
		return nil
	}
	return func(ctx context.Context, recs []*storage.Record) {
		log.Guard(ctx, "TakenOver", func() { t.TakenOver(ctx, recs) })
	}
}

func (t *Trace) breaker(ctx context.Context, log *ratelog.Logger, cause error) {
	if t != nil && t.Breaker != nil {
		log.Guard(ctx, "Breaker", func() { t.Breaker(ctx, cause) })
	}
}

func (t *Trace) collected(ctx context.Context, log *ratelog.Logger, box storage.Box, rows int) {
	if t != nil && t.Collected != nil && rows > 0 {
		log.Guard(ctx, "Collected", func() { t.Collected(ctx, box, rows) })
	}
}
