package cap

import (
	"context"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// tenantMigrationWait is how long Start waits for the index by tenant. It is enough for a small inbox, whose
// tenants then take turns from the first message.
const tenantMigrationWait = 2 * time.Second

func (b *Bus) migrateTenants(ctx context.Context) error {
	if m, ok := storage.As[storage.TenantMigrator](b.opts.Storage); ok && b.opts.TenantHeader != "" {
		return m.MigrateTenants(ctx)
	}
	return nil
}

// startTenantMigration returns a function that finishes the migration beside the running bus, or nil if
// nothing is left to do. It never fails a start, because the bus works without the index.
func (b *Bus) startTenantMigration(ctx context.Context) func(context.Context) {
	if b.opts.SkipMigrations {
		return nil
	}
	wait := tenantMigrationWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if b.migrateTenants(ctx) == nil {
		return nil
	}
	return b.finishTenantMigration
}

func (b *Bus) finishTenantMigration(ctx context.Context) {
	b.opts.Logger.LogAttrs(ctx, slog.LevelInfo, "building the index by tenant in the background")
	for wait := (backoff.Backoff{Min: 5 * time.Second, Max: 10 * time.Minute}); ctx.Err() == nil; wait.Sleep(ctx) {
		err := b.migrateTenants(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		b.log.StepFailed(ctx, "building the index by tenant", err)
	}
}
