package monitor

import (
	"context"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/storage"
)

// fullCheckWait is how long readiness waits for the storage's whole check, which a lock on the inbox can block.
const fullCheckWait = 500 * time.Millisecond

// Ready implements cap.Bus.Ready.
func (m *Monitor) Ready(ctx context.Context) bool {
	if m.Running() == nil && m.Options.Transport != nil {
		return false
	}
	var checking sync.WaitGroup
	defer checking.Wait()
	ctx, cancel := context.WithCancel(m.Conns.Context(ctx))
	defer cancel()
	checked := make(chan error, 1)
	checking.Go(func() { checked <- m.checkStorage(ctx) })
	return m.canPublish(ctx, checked)
}

// canPublish takes the result of checkStorage. If that fails or is late, the outbox alone decides.
func (m *Monitor) canPublish(ctx context.Context, checked <-chan error) bool {
	outbox, ok := storage.As[storage.OutboxChecker](m.Options.Storage)
	if !ok {
		return <-checked == nil
	}
	late := false
	select {
	case err := <-checked:
		if err == nil {
			return true
		}
	case <-time.After(fullCheckWait):
		late = true
	}
	// Like Publish, it does not wait for the bus's own connections, which may all be blocked.
	_, err := m.probes.outbox.ask(connlimit.Exempt(ctx), func(ctx context.Context) (struct{}, error) {
		return struct{}{}, outbox.CheckOutbox(ctx)
	})
	return err == nil || late && <-checked == nil
}
