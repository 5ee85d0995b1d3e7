package rabbitmq

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A quorum queue keeps a single active consumer whose node is lost, until it gives up on that node.
// To a standby, that looks like an active consumer whose workers are full. So only a process that
// has just lost its own connection reports the wait, and only for as long as the broker can take.

// noteLostConnection is called when a receiver has ended.
func (r *receiver) noteLostConnection() {
	if r.conn.IsClosed() && r.queues.Load().main.singleActive() {
		r.t.shared.lostConsumers.Store(r.queue, time.Now())
	}
}

// watchReplacement reports a wait while the broker may still treat this process's lost consumer as
// the active one. It returns once any consumer takes a message.
func (r *receiver) watchReplacement(ctx context.Context) {
	lost, ok := r.t.shared.lostConsumers.Load(r.queue)
	if !ok {
		return
	}
	longest := returnTime(text(r.conn.Properties["version"]), r.conn.Config.Heartbeat)
	ctx, cancel := context.WithDeadline(ctx, lost.(time.Time).Add(longest))
	defer cancel()
	var wait broker.Wait
	defer wait.End()
	previous := 0
	for backoff.Sleep(ctx, r.t.cfg.quietPeriod()) {
		ready, err := r.t.countReady(ctx, r.queue)
		switch {
		case r.active.Load(), err == nil && ready < previous:
			r.t.shared.lostConsumers.CompareAndDelete(r.queue, lost)
			return
		case err != nil: // the queue may be electing a leader
			continue
		case previous > 0:
			wait.Begin(r.src, fmt.Sprintf("messages wait in queue %s since this instance has lost its connection; "+
				"if a node of the cluster is lost, RabbitMQ can take up to %v to replace the queue's single active consumer", r.queue, longest))
		}
		previous = ready
	}
}
