package attempt

import "context"

// A spare worker counts as a connection from its start, because its handler may use the pool without the
// inbox transaction. Spare workers and the other workers' transactions may fill half of the slots.

type spareKey struct{}

func isSpare(ctx context.Context) bool { return ctx.Value(spareKey{}) != nil }

// AllowsSpare reports whether another spare worker may start. The first always may. A storage with a
// single writer has no pool to protect.
func (p *TxSlots) AllowsSpare() bool {
	spares := p.spares.Load()
	return p.pool.Size() <= 1 || spares == 0 || int(spares+p.regular.Load()) < p.pool.Size()/2
}

// BeginSpare calls book if AllowsSpare. If that reports true, so does BeginSpare, and the worker must
// run its handlers with the returned context and then call EndSpare.
func (p *TxSlots) BeginSpare(work context.Context, book func() bool) (context.Context, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.AllowsSpare() || !book() {
		return work, false
	}
	p.spares.Add(1)
	return context.WithValue(work, spareKey{}, true), true
}

// EndSpare ends what BeginSpare began.
func (p *TxSlots) EndSpare() { p.spares.Add(-1) }
