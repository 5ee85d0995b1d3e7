package repositories

import (
	"context"
	"errors"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
)

// The store leaves out its check for an ended transaction only if it has seen every statement.
func TestATransactionEndedPastTheContextIsNoticedAfterOrdinaryStatements(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		s.start()
		s.fails("a rollback on the real transaction", "transaction", func(ctx context.Context) error {
			if err := insert(ctx, s.sql, 1); err != nil {
				return err
			}
			tx, err := cap.TxFromContext(ctx)
			if err != nil {
				return err
			}
			_, err = tx.(*gorm.DB).Statement.ConnPool.ExecContext(ctx, "ROLLBACK")
			return err
		})
	}, "own pq", "own mariadb")
}

func TestAProcedureThatRollsBackIsNoticedAfterOrdinaryStatements(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		if err := s.gorm.Exec("CREATE PROCEDURE undoes() ROLLBACK").Error; err != nil {
			s.Fatal(err)
		}
		s.start()
		s.fails("a procedure", "transaction", func(ctx context.Context) error {
			return errors.Join(insert(ctx, s.sql, 1), s.gorm.WithContext(ctx).Exec("CALL undoes()").Error)
		})
	}, "own mariadb")
}
