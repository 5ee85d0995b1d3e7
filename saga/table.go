package saga

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

// storageTimeout bounds one statement or transaction of background work.
const storageTimeout = 10 * time.Second

func storeOf(bus *cap.Bus) (sagastate.Store, error) {
	if bus == nil {
		return sagastate.Store{}, errNilBus
	}
	return sagastate.Open(bus.Options().Storage)
}

// session is what a handler or an extension has of its bus.
type session struct {
	bus   *cap.Bus
	store sagastate.Store
}

func sessionOf(ctx context.Context) session {
	bus := cap.BusFromContext(ctx)
	store, _ := storeOf(bus) // table.Prepare has checked it
	return session{bus, store}
}

func (s session) inTx(ctx context.Context, f func(context.Context, storage.Tx) error) error {
	ctx, cancel := context.WithTimeout(ctx, storageTimeout)
	defer cancel()
	tx, err := s.bus.Options().Storage.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := f(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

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
