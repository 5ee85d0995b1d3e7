package engine

import (
	"context"
	"log/slog"
	"time"
)

// Share makes the renewer use another's watchdog. It is called before Join and Run.
func (k *Renewer) Share(p *Watchdog) { k.watchdog = p }

// Pulse returns the renewer's watchdog.
func (k *Renewer) Pulse() *Watchdog { return k.watchdog }

// releaseIfStalled ends the lease if the engine is stuck, so that another instance
// takes over. It reports whether it did.
func (k *Renewer) releaseIfStalled(ctx context.Context) bool {
	now := time.Now()
	found, trips := k.watchdog.check(now)
	for _, s := range found {
		k.log.Log.LogAttrs(ctx, slog.LevelError, "engine stalled: a call has not returned after its deadline; "+
			"the lease is released once no handler is running; restart the process",
			slog.String("box", k.inst.Box.String()), slog.String("what", s.What), slog.Duration("for", now.Sub(s.Since)))
	}
	if trips == k.trips {
		return false
	}
	k.trips, k.back = trips, now.Add(k.inst.Lease)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current != nil {
		k.current.cancel(ErrLeaseLost)
	}
	return true
}

// barred reports whether it is too early to join again: the engine is still stuck, or
// other instances have not had time to take over.
func (k *Renewer) barred(ctx context.Context) bool {
	k.releaseIfStalled(ctx)
	return time.Now().Before(k.back) || k.watchdog.blocked()
}

// Living reports whether there is a valid lease, and whether Rest has released it.
func (k *Renewer) Living() (live, resting bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.current != nil && !k.current.Over(), k.resting
}

// Version returns the version of the rows.
func (k *Renewer) Version() string { return k.inst.Version }

// Patient makes the renewer retry Join slowly and log failures rarely, because another
// instance may exclude it for a long time. It is called before Run.
func (k *Renewer) Patient() {
	k.patient = true
	k.log.Every = time.Hour
}
