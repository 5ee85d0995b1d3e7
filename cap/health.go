package cap

import (
	"context"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/internal/monitor"
	"github.com/capbus/gocap/storage"
)

// Health reports the state of the bus, also before Start and after Stop. It returns
// within a few seconds, or when ctx ends, even if an adapter hangs. It checks the
// storage and the transport and makes a few bounded reads, which concurrent calls
// share.
func (b *Bus) Health(ctx context.Context) gocap.Health { return b.monitor.Health(ctx) }

// Alive returns the verdict Health.Alive. It does no I/O, so an unresponsive database
// or broker cannot make a liveness probe time out.
func (b *Bus) Alive() bool { return b.monitor.Alive() }

// Ready returns the verdict Health.Ready. It checks only the storage, so an
// unresponsive broker cannot make a readiness probe time out.
func (b *Bus) Ready(ctx context.Context) bool { return b.monitor.Ready(ctx) }

func (b *Bus) newMonitor() *monitor.Monitor {
	return &monitor.Monitor{
		Options: &b.opts, Log: b.log, Advice: &b.advice, Conns: b.conns, HandlerContext: b.handlerContext,
		Running: func() *monitor.Engines {
			if e := b.engines.Load(); e != nil {
				return e.observed
			}
			return nil
		},
	}
}

// observe connects the assembled engines to the monitor.
func (b *Bus) observe(e *engines) {
	e.observed = &monitor.Engines{
		Sending: e.sending, Outbox: append(e.otherRenewers(storage.Outbox), e.sending),
		Handling: e.handling, Inbox: append(e.otherRenewers(storage.Inbox), e.handling),
		Dispatcher: e.dispatcher, Unroutable: e.unroutable, Local: e.local, Consumer: e.consumer, Extensions: e.extensions,
		KeyOutage: b.opts.Encryption.Outage, Resumed: e.resumed, ReachesAllGroups: e.sender.absent != nil,
	}
	e.reporter = b.monitor.NewReporter(e.observed)
}
