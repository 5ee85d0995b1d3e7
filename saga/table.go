package saga

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// table is the extension that creates the saga table and deletes its expired rows.
type table struct{}

func (table) Prepare(ctx context.Context) error {
	bus := cap.BusFromContext(ctx)
	store, err := storeOf(bus)
	if err == nil && bus.Options().SkipMigrations {
		_, err = store.Sagas(ctx, storage.SagaQuery{Status: string(NeedsAttention), Limit: 1})
	} else if err == nil {
		err = store.MigrateSagas(ctx)
	}
	if err != nil {
		return fmt.Errorf("saga: %w", err)
	}
	return nil
}

func (table) Run(ctx context.Context) {
	s := sessionOf(ctx)
	o := s.bus.Options()
	for {
		bounded, cancel := context.WithTimeout(ctx, storageTimeout)
		deleted, err := s.store.PurgeSagas(bounded, o.CollectorBatchSize)
		cancel()
		if err != nil && ctx.Err() == nil {
			o.Logger.LogAttrs(ctx, slog.LevelWarn, "deleting expired sagas failed; retrying", slog.Any("err", err))
		}
		if (err != nil || deleted < o.CollectorBatchSize) && !backoff.Sleep(ctx, o.CollectorCleaningInterval) {
			return
		}
	}
}
