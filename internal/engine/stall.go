package engine

import (
	"context"
	"log/slog"
	"time"
)

// Share makes the renewer use another's watchdog. It is called before Join and Run.
func (r *Renewer) Share(p *Watchdog) { r.watchdog = p }

// Pulse returns the renewer's watchdog.
func (r *Renewer) Pulse() *Watchdog { return r.watchdog }

// releaseIfStalled ends the lease if the engine is stuck, so that another instance
// takes over. It reports whether it did.
func (r *Renewer) releaseIfStalled(ctx context.Context) bool {
	now := time.Now()
	found, trips := r.watchdog.check(now)
	for _, s := range found {
		r.log.Log.LogAttrs(ctx, slog.LevelError, "engine stalled: a call has not returned after its deadline; "+
			"the lease is released once no handler is running; restart the process",
			slog.String("box", r.inst.Box.String()), slog.String("what", s.What), slog.Duration("for", now.Sub(s.Since)))
	}
	if trips == r.trips {
		return false
	}
	r.trips = trips
	r.back = now.Add(r.inst.Lease)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != nil {
		r.current.cancel(ErrLeaseLost)
	}
	return true
}

// barred reports whether it is too early to join again: the engine is still stuck, or
// other instances have not had time to take over.
func (r *Renewer) barred(ctx context.Context) bool {
	r.releaseIfStalled(ctx)
	return time.Now().Before(r.back) || r.watchdog.blocked()
}

// Living reports whether there is a valid lease, and whether Rest has released it.
func (r *Renewer) Living() (live, resting bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current != nil && !r.current.Over(), r.resting
}

// Version returns the version of the rows.
func (r *Renewer) Version() string { return r.inst.Version }

// Patient makes the renewer retry Join slowly and log failures rarely, because another
// instance may exclude it for a long time. It is called before Run.
func (r *Renewer) Patient() {
	r.patient = true
	r.log.Every = time.Hour
}
