package postgres

import (
	"database/sql"
	"errors"
	"fmt"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/gormlog"
)

// OpenDB returns a store on the application's pool of pgx or lib/pq. The pool keeps its settings,
// and stays open when the store is closed. [gormstore.New] lists the differences from Open.
func OpenDB(db *sql.DB, cfg gormstore.Config) (*gormstore.Store, error) {
	if db == nil {
		return nil, errors.New("postgres: open: the *sql.DB is nil")
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	wrapped, err := gormlog.Open(postgres.New(postgres.Config{Conn: db}), &gorm.Config{DisableAutomaticPing: true})
	if err != nil {
		return nil, fmt.Errorf("postgres: open: %w", err)
	}
	return gormstore.New(wrapped, cfg), nil
}
