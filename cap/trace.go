package cap

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/subscribe"
)

// Options returns the options of the bus, with defaults filled in. The caller must
// not modify what they point to.
func (b *Bus) Options() Options { return b.opts }

// AddTrace adds hooks and keeps those of the options; either argument may be nil. The
// added hooks run around the existing ones, which therefore see the contexts that they
// return. A panic in one hook does not skip the other.
//
// AddTrace is part of setting up a bus: do not call it concurrently with other methods.
// On a running bus it fails with ErrStarted.
func (b *Bus) AddTrace(send *processor.Trace, handle *subscribe.Trace) error {
	if b.engines.Load() != nil {
		return fmt.Errorf("cap: add trace hooks before Start: %w", ErrStarted)
	}
	b.opts.SendTrace = joinSendTraces(b.log, send, b.opts.SendTrace)
	b.opts.HandleTrace = joinHandleTraces(b.log, handle, b.opts.HandleTrace)
	return nil
}

func joinSendTraces(log *ratelog.Logger, outer, inner *processor.Trace) *processor.Trace {
	if outer == nil || inner == nil {
		return cmp.Or(outer, inner)
	}
	return &processor.Trace{
		Publish:    join2(outer.Publish, inner.Publish),
		Publishing: nestPublishing(log, outer.Publishing, inner.Publishing),
		Send:       nest(log, "Send", outer.Send, inner.Send),
		Settled:    join3(outer.Settled, inner.Settled),
		TakenOver:  join2(outer.TakenOver, inner.TakenOver),
		Breaker:    join2(outer.Breaker, inner.Breaker),
		Collected:  join3(outer.Collected, inner.Collected),
	}
}

func joinHandleTraces(log *ratelog.Logger, outer, inner *subscribe.Trace) *subscribe.Trace {
	if outer == nil || inner == nil {
		return cmp.Or(outer, inner)
	}
	return &subscribe.Trace{
		Stored:    join4(outer.Stored, inner.Stored),
		Handle:    nest(log, "Handle", outer.Handle, inner.Handle),
		Batch:     nest(log, "Batch", outer.Batch, inner.Batch),
		Settled:   join3(outer.Settled, inner.Settled),
		TakenOver: join2(outer.TakenOver, inner.TakenOver),
		Parked:    join4(outer.Parked, inner.Parked),
		Expired:   join4(outer.Expired, inner.Expired),
	}
}

// join2, join3 and join4 combine two optional hooks. The second is deferred, so that it
// also runs if the first panics.
func join2[A, B any](first, second func(A, B)) func(A, B) {
	return func(a A, b B) {
		if second != nil {
			defer second(a, b)
		}
		if first != nil {
			first(a, b)
		}
	}
}

func join3[A, B, C any](first, second func(A, B, C)) func(A, B, C) {
	return func(a A, b B, c C) {
		if second != nil {
			defer second(a, b, c)
		}
		if first != nil {
			first(a, b, c)
		}
	}
}

func join4[A, B, C, D any](first, second func(A, B, C, D)) func(A, B, C, D) {
	return func(a A, b B, c C, d D) {
		if second != nil {
			defer second(a, b, c, d)
		}
		if first != nil {
			first(a, b, c, d)
		}
	}
}

// aroundHook is a hook that is called before an operation and receives its result.
type aroundHook[In, Result any] = func(context.Context, In) (context.Context, func(Result))

// nest combines two optional hooks, so that inner runs within outer.
func nest[In, Result any](log *ratelog.Logger, name string, outer, inner aroundHook[In, Result]) aroundHook[In, Result] {
	begin := func(ctx context.Context, hook aroundHook[In, Result], in In) (next context.Context, done func(Result)) {
		if hook != nil {
			log.Guard(ctx, name, func() { next, done = hook(ctx, in) })
		}
		if next == nil {
			return ctx, done
		}
		return next, done
	}
	return func(ctx context.Context, in In) (context.Context, func(Result)) {
		ctx, outerDone := begin(ctx, outer, in)
		ctx, innerDone := begin(ctx, inner, in)
		return ctx, func(result Result) {
			if outerDone != nil {
				defer outerDone(result)
			}
			if innerDone != nil {
				innerDone(result)
			}
		}
	}
}

// nestPublishing is nest for hooks that return no context.
func nestPublishing(log *ratelog.Logger, outer, inner publishingHook) publishingHook {
	around := func(hook publishingHook) aroundHook[[]*Message, error] {
		if hook == nil {
			return nil
		}
		return func(ctx context.Context, msgs []*Message) (context.Context, func(error)) {
			return ctx, hook(ctx, msgs)
		}
	}
	both := nest(log, "Publishing", around(outer), around(inner))
	return func(ctx context.Context, msgs []*Message) func(error) {
		_, done := both(ctx, msgs)
		return done
	}
}

type publishingHook = func(context.Context, []*Message) func(error)

// tracePublish lets the hooks add headers, and returns the callback of Publishing, if any.
// The hooks get copies, which share only the header maps and bodies with drafts.
func (b *Bus) tracePublish(ctx context.Context, drafts []Message) (done func(error)) {
	hooks := b.opts.SendTrace
	if hooks == nil {
		return nil
	}
	copies, msgs := slices.Clone(drafts), make([]*Message, len(drafts))
	for i := range copies {
		msgs[i] = &copies[i]
		processor.TracePublish(ctx, hooks, b.log, msgs[i])
	}
	if hooks.Publishing != nil {
		b.log.Guard(ctx, "Publishing", func() { done = hooks.Publishing(ctx, msgs) })
	}
	return done
}
