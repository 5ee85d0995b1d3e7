package saga

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/internal/util/purge"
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
	log := &ratelog.Logger{Log: o.Logger}
	var rounds backoff.Rounds
	for {
		_, err := purge.All(ctx, o.CollectorBatchSize, func(ctx context.Context, limit int) (int, error) {
			ctx, cancel := context.WithTimeout(ctx, storageTimeout)
			defer cancel()
			return s.store.PurgeSagas(ctx, limit)
		})
		log.StepFailed(ctx, "deleting expired sagas", err)
		if !backoff.Sleep(ctx, rounds.Next(err, o.CollectorCleaningInterval)) {
			return
		}
	}
}
