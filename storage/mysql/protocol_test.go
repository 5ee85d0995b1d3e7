package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
)

type place struct {
	ID        int
	Name      string
	Longitude float32
}

const longitude float32 = 116.39713

// openPlaces returns a store with one connection, whose session has all its counters.
func openPlaces(t *testing.T, params ...string) (*gormstore.Store, *sql.DB) {
	t.Helper()
	s := open(t, dsn(t, newDatabase(t, ""), params...), func(c *mysql.Config) { c.MaxConns = 1 })
	must(t, s.Migrate(t.Context()))
	must(t, s.DB().Exec("CREATE TABLE places (id INT AUTO_INCREMENT PRIMARY KEY, name TEXT, longitude FLOAT)").Error)
	pool, err := s.DB().DB()
	must(t, err)
	return s, pool
}

func sessionCounter(t *testing.T, pool *sql.DB, name string) (n int) {
	t.Helper()
	must(t, pool.QueryRowContext(t.Context(), "SHOW SESSION STATUS LIKE '"+name+"'").Scan(new(string), &n))
	return n
}

func TestOnlyTheApplicationsReadsArePrepared(t *testing.T) {
	t.Parallel()
	for params, readsArePrepared := range map[string]bool{"charset=utf8mb4": true, "interpolateParams=true": false} {
		t.Run(params, func(t *testing.T) {
			t.Parallel()
			s, pool := openPlaces(t, params)
			ctx := t.Context()
			must(t, s.DB().Create(&place{Name: "old", Longitude: longitude}).Error)
			must(t, s.DB().Model(&place{ID: 1}).Update("name", "older").Error)
			_, err := s.List(ctx, storage.Filter{Box: storage.Inbox, Topic: "placed"}, storage.Page{Limit: 1})
			must(t, err)
			_, err = s.Entries(ctx, storage.EntryQuery{Kind: "any", Limit: 1})
			must(t, err)
			if n := sessionCounter(t, pool, "Com_stmt_prepare"); n > 0 {
				t.Errorf("writes and the store's own statements have prepared %d statements", n)
			}

			var p place
			must(t, s.DB().First(&p).Error)
			p.Name = "new"
			must(t, s.DB().Save(&p).Error)
			var stored float64
			must(t, pool.QueryRowContext(ctx, "SELECT longitude + 0e0 FROM places").Scan(&stored))
			prepared := sessionCounter(t, pool, "Com_stmt_prepare")
			if readsArePrepared && (prepared != 1 || float32(stored) != longitude) || !readsArePrepared && prepared > 0 {
				t.Errorf("%d statements were prepared, and %v is stored", prepared, stored)
			}
			if closed := sessionCounter(t, pool, "Com_stmt_close"); closed != prepared {
				t.Errorf("%d of %d statements were closed", closed, prepared)
			}
		})
	}
}

func TestPreparingAReadKeepsTheRowCount(t *testing.T) {
	t.Parallel()
	_, pool := openPlaces(t)
	_, err := pool.ExecContext(t.Context(), "INSERT INTO places (name) VALUES (?), (?)", "a", "b")
	must(t, err)
	var n int
	if err := pool.QueryRowContext(t.Context(), "SELECT ROW_COUNT() + ?", 0).Scan(&n); err != nil || n != 2 {
		t.Errorf("got %d, %v", n, err)
	}
}

func TestReadThatCannotBePreparedIsInterpolated(t *testing.T) {
	t.Parallel()
	s, pool := openPlaces(t)
	const arguments = 1 << 16
	query := "SELECT 7 IN (?" + strings.Repeat(", ?", arguments-1) + ")"
	for name, on := range map[string]*sql.DB{"the pool": pool, "ContextSQLDB": s.ContextSQLDB()} {
		tx, err := on.BeginTx(t.Context(), nil)
		must(t, err)
		var found bool
		if err := tx.QueryRowContext(t.Context(), query, slices.Repeat([]any{7}, arguments)...).Scan(&found); err != nil || !found {
			t.Errorf("%s: got %t, %v", name, found, err)
		}
		must(t, tx.Commit())
	}
}

func TestPreparedQueryOfATransactionIsPreparedOnce(t *testing.T) {
	t.Parallel()
	s, pool := openPlaces(t, "interpolateParams=false")
	// MySQL prepares a statement again by itself when it learns the type of an argument, and counts that in both.
	prepared := func() int {
		return sessionCounter(t, pool, "Com_stmt_prepare") - sessionCounter(t, pool, "Com_stmt_reprepare")
	}
	before := prepared()
	tx, err := s.Begin(t.Context())
	must(t, err)
	err = queryThrice(t.Context(), tx.Value().(*gorm.DB).Statement.ConnPool)
	must(t, errors.Join(err, tx.Rollback()))
	if n := prepared() - before; n != 1 {
		t.Errorf("it was prepared %d times", n)
	}
}

func TestPrepareStmtPreparesNoWriteInGocapsTransaction(t *testing.T) {
	t.Parallel()
	s, pool := openPlaces(t)
	tx, err := s.Begin(t.Context())
	must(t, err)
	db := tx.Value().(*gorm.DB).Session(&gorm.Session{PrepareStmt: true})
	must(t, errors.Join(db.Create(&place{Name: "one"}).Error, db.Find(new([]place)).Error, tx.Rollback()))
	if n := sessionCounter(t, pool, "Com_stmt_prepare"); n != 1 {
		t.Errorf("%d statements were prepared, want only the read", n)
	}
}

func queryThrice(ctx context.Context, tx gorm.ConnPool) error {
	stmt, err := tx.PrepareContext(ctx, "SELECT ?")
	if err != nil {
		return err
	}
	defer stmt.Close() //nolint:errcheck // the rollback reports a broken connection
	for i := range 3 {
		if err := stmt.QueryRowContext(ctx, i).Scan(new(int)); err != nil {
			return err
		}
	}
	return nil
}
