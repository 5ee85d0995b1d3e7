package repositories

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
)

// signallingOne is the argument 1. It calls its function when its statement has reached the real driver.
type signallingOne struct{ reached func() }

func (a signallingOne) Value() (driver.Value, error) {
	a.reached()
	return int64(1), nil
}

// database/sql locks a statement's connection again in the methods of its result, and when a prepared statement
// is closed. gorm and GoFrame call RowsAffected after every write.
func TestResultIsReadWhileAnotherStatementWaitsForItsRow(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		harness.Must(s.T, insert(s.Context(), s.sql, 0))
		request := make(chan error, 1)
		s.handle("run", func(ctx context.Context) (err error) {
			stmt, err := s.sql.PrepareContext(ctx, "UPDATE items SET n = n + 10")
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, stmt.Close()) }()
			result, err := stmt.ExecContext(ctx)
			if err != nil {
				return err
			}

			reached := make(chan struct{})
			one := signallingOne{sync.OnceFunc(func() { close(reached) })}
			go func() { //nolint:contextcheck // it stands for a request, outside the handler's transaction
				requestCtx, cancel := context.WithTimeout(s.Context(), time.Minute) // it ends a deadlock
				defer cancel()
				request <- s.gorm.WithContext(requestCtx).Exec("UPDATE items SET n = n + ?", one).Error
			}()
			<-reached

			if n, err := result.RowsAffected(); n != 1 {
				return errors.Join(fmt.Errorf("%d rows were updated, want 1", n), err)
			}
			return nil
		})
		harness.Must(s.T, <-request)
		s.expect("both updates", "", 11)
	}, "postgres", "pgx", "own pq", "own mariadb")
}
