package consumer

import (
	"context"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/storage"
)

// Trace holds the hooks of subscribe.Trace.
type Trace struct {
	attempt.Hooks

	Stored    func(ctx context.Context, group string, deliveries, rows int)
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
