package consumer

import (
	"cmp"
	"context"

	"github.com/capbus/gocap/internal/ratelog"
	"github.com/capbus/gocap/storage"
)

// Trace holds the hooks of subscribe.Trace.
type Trace struct {
	Stored    func(ctx context.Context, group string, deliveries, rows int)
	Handle    func(ctx context.Context, info Info) (handling context.Context, done func(err error))
	Batch     func(ctx context.Context, infos []Info) (handling context.Context, done func(err error))
	Settled   func(rec *storage.Record, o storage.Outcome, stored bool)
	TakenOver func(ctx context.Context, recs []*storage.Record)
	Parked    func(ctx context.Context, group, topic, messageID string)
}

func (t *Trace) parked(ctx context.Context, log *ratelog.Logger, rec *storage.Record) {
	if t != nil && t.Parked != nil {
		log.Guard(ctx, "Parked", func() { t.Parked(ctx, rec.Group, rec.Topic, rec.MessageID) })
	}
}

func (t *Trace) stored(ctx context.Context, log *ratelog.Logger, group string, deliveries, rows int) {
	if t != nil && t.Stored != nil {
		log.Guard(ctx, "Stored", func() { t.Stored(ctx, group, deliveries, rows) })
	}
}

func (t *Trace) handle(ctx context.Context, log *ratelog.Logger, info Info) (context.Context, func(err error)) {
	none := func(error) {}
	if t == nil || t.Handle == nil {
		return ctx, none
	}
	handling, done := t.begin(ctx, log, info)
	if done == nil {
		return handling, none
	}
	return handling, func(err error) { log.Guard(ctx, "Handle", func() { done(err) }) }
}

func (t *Trace) handleBatch(ctx context.Context, log *ratelog.Logger, infos []Info) (context.Context, func(err error)) {
	var handling context.Context
	var done func(error)
	if t != nil && t.Batch != nil && len(infos) > 0 {
		log.Guard(ctx, "Batch", func() { handling, done = t.Batch(ctx, infos) })
	}
	return cmp.Or(handling, ctx), func(err error) {
		if done != nil {
			log.Guard(ctx, "Batch", func() { done(err) })
		}
	}
}

// begin calls the hook Handle. It is apart from handle so that done does not move to the heap.
func (t *Trace) begin(ctx context.Context, log *ratelog.Logger, info Info) (handling context.Context, done func(err error)) {
	log.Guard(ctx, "Handle", func() { handling, done = t.Handle(ctx, info) })
	if handling == nil {
		return ctx, done
	}
	return handling, done
}

// GuardedTakenOver returns the TakenOver hook, guarded against panics, or nil.
func (t *Trace) GuardedTakenOver(log *ratelog.Logger) func(ctx context.Context, recs []*storage.Record) {
	if t == nil || t.TakenOver == nil {
		return nil
	}
	return func(ctx context.Context, recs []*storage.Record) {
		log.Guard(ctx, "TakenOver", func() { t.TakenOver(ctx, recs) })
	}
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
