package service

import (
	"context"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

// Database holds the messages of the service and the effects of its handlers.
type Database interface {
	Storage() storage.Storage
	// Migrate applies the migrations that the bus does not.
	Migrate(ctx context.Context) error
	// Record sets ID and First, and writes the effect in the inbox transaction of ctx.
	Record(ctx context.Context, e Effect) error
	Close() error
}

// OpenStore opens the SQL storage of an instance.
func (c Config) OpenStore() (*gormstore.Store, error) {
	quiet := &gorm.Config{Logger: logger.Discard}
	switch c.Database {
	case "sqlite":
		return sqlite.Open(c.DSN, sqlite.Config{BusyTimeout: 30 * time.Second, GORM: quiet})
	case "postgres":
		return postgres.Open(c.DSN, postgres.Config{MaxConns: 10, GORM: quiet})
	default:
		return mysql.Open(c.DSN, mysql.Config{MaxConns: 10, GORM: quiet})
	}
}

// OpenDatabase implements Features.
func (Format1) OpenDatabase(c Config) (Database, error) {
	store, err := c.OpenStore()
	if err != nil {
		return nil, err
	}
	return sqlDatabase{store, gormtracker.New(store.DB(), gormtracker.Config{Tx: cap.TxFromContext})}, nil
}

type sqlDatabase struct {
	store   *gormstore.Store
	tracker *gormtracker.Tracker
}

func (d sqlDatabase) Storage() storage.Storage          { return d.store }
func (d sqlDatabase) Migrate(ctx context.Context) error { return d.tracker.Migrate(ctx) }
func (d sqlDatabase) Close() error                      { return d.store.Close() }

func (d sqlDatabase) Record(ctx context.Context, e Effect) error {
	return gormstore.Handle(func(ctx context.Context, tx *gorm.DB, e Effect) error {
		if err := d.tracker.Once(ctx, e.Name, func(context.Context) error { e.First = true; return nil }); err != nil {
			return err
		}
		return tx.Create(&e).Error
	})(ctx, e)
}
