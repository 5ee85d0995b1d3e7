package cap

import "context"

// Alive returns the verdict Health.Alive. It does no I/O, so an unresponsive database
// or broker cannot make a liveness probe time out.
func (b *Bus) Alive() bool {
	e := b.engines.Load()
	if e == nil {
		return true
	}
	_, sendingStuck := e.sending.Pulse().Stuck()
	_, handlingStuck := e.handling.Pulse().Stuck()
	return !sendingStuck && !handlingStuck
}

// Ready returns the verdict Health.Ready. It checks only the storage, so an
// unresponsive broker cannot make a readiness probe time out.
func (b *Bus) Ready(ctx context.Context) bool {
	return (b.engines.Load() != nil || b.opts.Transport == nil) && b.checkStorage(ctx) == nil
}
