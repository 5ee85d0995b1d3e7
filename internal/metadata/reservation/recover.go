package reservation

import (
	"context"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

const (
	// keepRestored is how long the restoring of a part is repeated, because a statement that reserves its rows
	// may still have been under way.
	keepRestored = time.Minute
	// recoverTimeout bounds a round of Watch. The next one continues its work.
	recoverTimeout = time.Minute
)

// Recover restores the rows of the reservations whose lease has ended. It reports whether it has found one that
// nobody had restored before, even if it then fails.
func Recover(ctx context.Context, store storage.Storage) (found bool, _ error) {
	table := metadata.Open[part](store, partKind)
	parts, err := table.All(ctx)
	if err != nil {
		return false, err
	}
	alive := map[string]bool{}
	for _, p := range parts {
		if _, known := alive[p.Lease]; !known {
			leases, err := store.FindEntries(ctx, leaseKind, []string{p.Lease})
			if err != nil {
				return found, err
			}
			alive[p.Lease] = len(leases) > 0
		}
		if alive[p.Lease] {
			continue
		}
		found = found || !p.Restored
		if err := restore(ctx, store, table, p); err != nil {
			return found, err
		}
	}
	return found, nil
}

func restore(ctx context.Context, store storage.Storage, table metadata.Table[part], p part) error {
	r, err := p.reservation()
	if err != nil {
		return err
	}
	if _, err := store.EndReservation(ctx, r, nil); err != nil || p.Restored {
		return err
	}
	p.Restored = true
	return table.Put(ctx, p.Name, p, keepRestored)
}

// Watch calls Recover once in each Lease, until ctx ends. It is silent about a database that cannot be read,
// which the bus reports anyway.
func Watch(ctx context.Context, store storage.Storage, log *slog.Logger) {
	failures := &ratelog.Logger{Log: log}
	for backoff.Sleep(ctx, Lease) {
		bounded, cancel := context.WithTimeout(ctx, recoverTimeout)
		found, err := Recover(bounded, store)
		cancel()
		switch {
		case !found || ctx.Err() != nil:
		case err != nil:
			failures.StepFailed(ctx, "releasing the keys of an operator's interrupted retry", err)
		default:
			log.LogAttrs(ctx, slog.LevelWarn, "an operator's retry was interrupted; its remaining messages stay failed, and their keys continue")
		}
	}
}
