package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/gormlog"
)

// openTimeout limits how long OpenDB waits for the pool and the database.
const openTimeout = 30 * time.Second

// OpenDB returns a store on the application's pool of go-sql-driver/mysql. The pool keeps its settings,
// and stays open when the store is closed. [gormstore.New] lists the differences from Open.
func OpenDB(db *sql.DB, cfg gormstore.Config) (*gormstore.Store, error) {
	if db == nil {
		return nil, errors.New("mysql: open: the *sql.DB is nil")
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), openTimeout) //nolint:forbidigo // like Open, it takes no context
	defer cancel()
	var database sql.NullString // qualifies the tables, so that a transaction's USE does not move them
	if err := db.QueryRowContext(ctx, "SELECT DATABASE()").Scan(&database); err != nil {
		return nil, fmt.Errorf("mysql: open: %w", err)
	}
	// gorm would close db if its query for the version failed.
	dialector := gormmysql.New(gormmysql.Config{Conn: db, DSNConfig: &mysqldriver.Config{DBName: database.String}, SkipInitializeWithVersion: true})
	wrapped, err := gormlog.Open(dialector, &gorm.Config{DisableAutomaticPing: true})
	if err != nil {
		return nil, fmt.Errorf("mysql: open: %w", err)
	}
	return gormstore.New(wrapped, cfg), nil
}
