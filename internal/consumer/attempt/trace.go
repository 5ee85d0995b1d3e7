package attempt

import (
	"cmp"
	"context"

	"github.com/capbus/gocap/internal/diag/ratelog"
)

// Hooks are the hooks of subscribe.Trace that an attempt calls.
type Hooks struct {
	Expired func(ctx context.Context, group, topic, messageID string)
	Handle  func(ctx context.Context, info Info) (handling context.Context, done func(err error))
	Batch   func(ctx context.Context, infos []Info) (handling context.Context, done func(err error))
}

func (t *Hooks) handle(ctx context.Context, log *ratelog.Logger, info Info) (context.Context, func(err error)) {
	none := func(error) {}
	if t.Handle == nil {
		return ctx, none
	}
	handling, done := t.begin(ctx, log, info)
	if done == nil {
		return handling, none
	}
	return handling, func(err error) { log.Guard(ctx, "Handle", func() { done(err) }) }
}

func (t *Hooks) handleBatch(ctx context.Context, log *ratelog.Logger, infos []Info) (context.Context, func(err error)) {
	var handling context.Context
	var done func(error)
	if t.Batch != nil && len(infos) > 0 {
		log.Guard(ctx, "Batch", func() { handling, done = t.Batch(ctx, infos) })
	}
	return cmp.Or(handling, ctx), func(err error) {
		if done != nil {
			log.Guard(ctx, "Batch", func() { done(err) })
		}
	}
}

// begin calls the hook Handle. It is apart from handle so that done does not move to the heap.
func (t *Hooks) begin(ctx context.Context, log *ratelog.Logger, info Info) (handling context.Context, done func(err error)) {
	log.Guard(ctx, "Handle", func() { handling, done = t.Handle(ctx, info) })
	if handling == nil {
		return ctx, done
	}
	return handling, done
}
