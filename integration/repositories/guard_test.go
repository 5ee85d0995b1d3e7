package repositories

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

// MariaDB rolls the transaction back, but reports no error for a deadlock in a DO statement.
func TestARollbackThatATriggerHidesIsNoSuccess(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		for _, statement := range []string{
			"CREATE TABLE counters (id integer PRIMARY KEY, n integer) SELECT seq AS id, 0 AS n FROM seq_1_to_100",
			"CREATE TABLE events (n integer)",
			"CREATE FUNCTION bump() RETURNS integer MODIFIES SQL DATA BEGIN UPDATE counters SET n = n + 1 WHERE id = 1; RETURN 1; END",
			"CREATE TRIGGER counted AFTER INSERT ON events FOR EACH ROW DO bump()",
		} {
			harness.Must(s.T, s.gorm.Exec(statement).Error)
		}
		s.start()
		rival := s.store.DB().Begin()
		defer rival.Rollback()
		harness.Must(s.T, rival.Exec("UPDATE counters SET n = 1").Error) // the smaller transaction is the victim
		ended := make(chan error, 1)
		var attempts atomic.Int64
		s.handle("run", func(ctx context.Context) error {
			if err := insert(ctx, s.sql, 1); err != nil {
				return err
			}
			if attempts.Add(1) == 1 {
				go func() {
					err := rival.Exec("SELECT n FROM items FOR UPDATE").Error
					ended <- errors.Join(err, rival.Rollback().Error)
				}()
			}
			_, err := s.sql.ExecContext(ctx, "INSERT INTO events VALUES (1)")
			return err
		})
		harness.Must(s.T, <-ended)
		s.expect("a hidden deadlock", "", 1)
		if attempts.Load() != 2 {
			s.Errorf("the handler has run %d times, want 2", attempts.Load())
		}
	}, "mariadb", "own mariadb")
}
