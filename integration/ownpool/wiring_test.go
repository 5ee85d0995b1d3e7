package ownpool

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"go.uber.org/fx"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

// billing writes an invoice in each attempt, and fails twice.
type billing struct{ attempts atomic.Int64 }

func (b *billing) bill(ctx context.Context, db *gorm.DB, cents int64) error {
	if err := db.WithContext(ctx).Create(&invoice{Cents: cents}).Error; err != nil || b.attempts.Add(1) > 2 {
		return err
	}
	return errors.New("not yet")
}

func billOn(db *gorm.DB) subscribe.Subscription {
	var b billing
	return harness.Subscribe("order", func(ctx context.Context, cents int64) error { return b.bill(ctx, db, cents) })
}

func publishAndAwait(t *testing.T, bus *cap.Bus, db *gorm.DB) {
	t.Helper()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order", 5))
	testwait.Eventually(t, "the message has succeeded", func() bool {
		return harness.Int(t, db, "SELECT count(*) FROM cap_received WHERE status = 2") == 1
	})
}

func newApp(wiring ...fx.Option) *fx.App {
	return fx.New(fx.NopLogger, fx.Supply(harness.Options(nil, newQueue())), fx.Provide(cap.Module), fx.Options(wiring...))
}

// These are the two forms in docs/fx.md.
func TestFxWithAnOwnDatabase(t *testing.T) {
	t.Parallel()
	for name, wiring := range map[string]func(*gorm.DB) fx.Option{
		"opened by the store's constructor": func(db *gorm.DB) fx.Option {
			return fx.Options(
				cap.ProvideStorage(func() (*gormstore.Store, error) { return gormstore.New(db, gormstore.Config{}), nil }),
				fx.Provide((*gormstore.Store).ContextDB),
				cap.Handlers(billOn))
		},
		"provided by another module": func(db *gorm.DB) fx.Option {
			return fx.Options(
				fx.Module("database", fx.Supply(db)),
				cap.ProvideStorage(gormstore.New, gormstore.Config{}),
				fx.Module("shop", fx.Decorate((*gormstore.Store).ContextDB), cap.Handlers(billOn)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := openGORM(t, dialector("mariadb", harness.NewDSN(t, "mariadb"), nil))
			harness.Must(t, db.AutoMigrate(&invoice{}))
			var bus *cap.Bus
			app := newApp(wiring(db), fx.Populate(&bus))
			harness.Must(t, app.Start(t.Context()))
			defer func() { harness.Stopped(t, app.Stop(t.Context())) }()
			publishAndAwait(t, bus, db)
			wantRows(t, db, "invoices", 1)
		})
	}
}

func TestDecoratingAtTheRootNamesTheRemedy(t *testing.T) {
	t.Parallel()
	db := openGORM(t, dialector("mariadb", harness.NewDSN(t, "mariadb"), nil))
	newStore := func(db *gorm.DB) *gormstore.Store {
		store := gormstore.New(db, gormstore.Config{})
		t.Cleanup(func() { harness.Must(t, store.Close()) }) // an application that does not start closes nothing
		return store
	}
	err := newApp(fx.Supply(db), cap.ProvideStorage(newStore), fx.Decorate((*gormstore.Store).ContextDB), cap.Handlers(billOn)).Err()
	if err == nil || !strings.Contains(err.Error(), "give it the plain pool") || !strings.Contains(err.Error(), "docs/fx.md") {
		t.Errorf("the error: %v", err)
	}
}

// tracedPool wraps its transactions, as instrumentation does.
type (
	tracedPool struct{ *sql.DB }
	tracedTx   struct{ *sql.Tx }
)

func (p tracedPool) GetDBConn() (*sql.DB, error) { return p.DB, nil }

func (p tracedPool) BeginTx(ctx context.Context, opts *sql.TxOptions) (gorm.ConnPool, error) {
	tx, err := p.DB.BeginTx(ctx, opts)
	return &tracedTx{tx}, err
}

func TestWriteThroughThePlainHandleIsLogged(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, c := range map[string]struct {
		subscribe          func(*gormstore.Store) subscribe.Subscription
		invoices, warnings int
	}{
		"plain":     {func(s *gormstore.Store) subscribe.Subscription { return billOn(s.DB()) }, 3, 1},
		"ContextDB": {func(s *gormstore.Store) subscribe.Subscription { return billOn(s.ContextDB()) }, 1, 0},
		"Handle": {func(*gormstore.Store) subscribe.Subscription {
			return harness.Subscribe("order", gormstore.Handle(new(billing).bill))
		}, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, err := sql.Open("mysql", harness.NewDSN(t, "mariadb"))
			harness.Must(t, err)
			store := storeOn(t, openGORM(t, dialector("mariadb", "", tracedPool{pool})))
			harness.Must(t, store.ContextDB().Error)
			var log harness.LogBuffer
			bus := harness.StartBus(t, store, newQueue(), harness.WithLog(&log, slog.LevelWarn), harness.WithSubscriptions(c.subscribe(store)))
			publishAndAwait(t, bus, store.DB())
			wantRows(t, store.DB(), "invoices", c.invoices)
			if text := log.String(); strings.Count(text, string(ctxtx.Written)) != c.warnings || strings.Count(text, "wiring_test.go:") < c.warnings {
				t.Errorf("want %d warnings with their caller in:\n%s", c.warnings, text)
			}
		})
	}
}
