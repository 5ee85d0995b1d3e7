package cap

import (
	"context"

	"github.com/capbus/gocap/processor"
)

// newAnnouncer returns nil for a bus with a broker.
func (b *Bus) newAnnouncer() *processor.Announcer {
	if b.opts.Transport != nil && b.traits().LocalQueue == "" {
		return nil
	}
	return processor.NewAnnouncer(b.opts.Storage, b.opts.Version, b.opts.Logger)
}

// meetOtherProcesses prepares a bus on an in-process transport for the processes that share its tables. With
// subscriptions, it offers to take their messages. Without any, it leaves its own to them. It follows the outbox's Join.
func (b *Bus) meetOtherProcesses(ctx context.Context, e *engines) {
	if e.local == nil {
		return
	}
	e.local.SetSources(e.sender.srcs) // with shards, they differ from the consumer's
	if len(e.local.Groups()) == 0 {
		e.dispatcher.NoticeWorkers(ctx)
		return
	}
	if lease := e.sending.Current(); lease != nil {
		_ = e.local.Describe(ctx, lease) // Offer repeats it, and logs a failure
	}
	for _, renewer := range e.observed.Outbox {
		e.extensionLoops = append(e.extensionLoops, func(ctx context.Context) { e.local.Offer(ctx, renewer, b.log, e.dispatcher.Kick) })
	}
	e.extensionLoops = append(e.extensionLoops, func(ctx context.Context) { b.announcer().Listen(ctx, e.dispatcher.Announced) })
}
