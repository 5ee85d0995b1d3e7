package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/libtnb/sqlite"
	"gorm.io/gorm"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/gormlog"
)

// openTimeout limits how long OpenDB waits for the pool and the database.
const openTimeout = 30 * time.Second

// OpenDB returns a store on the application's pool of any SQLite driver. The pool keeps its settings,
// and stays open when the store is closed. [gormstore.New] lists the differences from Open.
func OpenDB(db *sql.DB, cfg gormstore.Config) (*gormstore.Store, error) {
	if db == nil {
		return nil, errors.New("sqlite: open: the *sql.DB is nil")
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), openTimeout) //nolint:forbidigo // like Open, it takes no context
	defer cancel()
	// Given the pool, gorm would wait for a connection without a deadline, and close db after an error.
	conn, err := db.Conn(ctx)
	if err != nil {
		return nil, fmt.Errorf("sqlite: open: %w", err)
	}
	wrapped, err := gormlog.Open(sqlite.New(sqlite.Config{Conn: conn}), &gorm.Config{DisableAutomaticPing: true})
	if err := errors.Join(err, conn.Close()); err != nil {
		return nil, fmt.Errorf("sqlite: open: %w", err)
	}
	wrapped.Dialector = sqlite.New(sqlite.Config{Conn: db})
	wrapped.ConnPool = db
	wrapped.Statement.ConnPool = db
	return gormstore.New(wrapped, cfg), nil
}
