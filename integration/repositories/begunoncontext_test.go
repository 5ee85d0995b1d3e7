package repositories

import (
	"context"
	"errors"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
)

// These tests concern a transaction that the application begins on ContextDB, with a context that carries none.

func TestHiddenDeadlockIsAConflictOfATransactionBegunOnContextDB(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		ctx := s.Context()
		const returning = "INSERT INTO items VALUES (2) RETURNING n"
		for name, hide := range map[string]func(on gorm.ConnPool) error{
			"a write": func(on gorm.ConnPool) error { return insert(ctx, on, 2) },
			"a row":   func(on gorm.ConnPool) error { return on.QueryRowContext(ctx, returning).Scan(new(int)) },
			"rows":    func(on gorm.ConnPool) error { return readToTheEnd(ctx, on, returning) },
			"a prepared statement": func(on gorm.ConnPool) error {
				stmt, err := on.PrepareContext(ctx, "INSERT INTO items VALUES (?)")
				harness.Must(s.T, err)
				defer stmt.Close() //nolint:errcheck // the transaction has failed
				_, err = stmt.ExecContext(ctx, 2)
				return err
			},
		} {
			for _, writesMore := range []bool{false, true} {
				err := s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
					on := tx.Statement.ConnPool
					harness.Must(s.T, errors.Join(insert(ctx, on, 1), s.bus.Publish(ctx, tx, "insert", 9)))
					_ = s.losingDeadlock(ctx, on, func() error { return hide(on) })
					if writesMore {
						_ = insert(ctx, on, 3)
					}
					return nil // the commit must fail even though the errors are ignored
				})
				if !errors.Is(err, storage.ErrConflict) && !s.store.IsConflict(err) {
					s.Errorf("%s: %v, want a conflict", name, err)
				}
				s.expect(name, "")
			}
		}
	})
}

// The driver's status is stale after an error, so the next statement would otherwise commit and then seem to be a conflict.
func TestStatementAfterAnIgnoredDeadlockDoesNotCommitOnAnOwnPool(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own mariadb")
	s.addHidingTriggers()
	s.start()
	ctx := t.Context()
	for _, statement := range []string{"UPDATE stock SET n = 0 WHERE id = 2", "SELECT n FROM stock WHERE id <= 2 ORDER BY id FOR UPDATE"} {
		err := s.gorm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			on := tx.Statement.ConnPool
			s.refused(statement, s.losingDeadlock(ctx, on, func() error { return readToTheEnd(ctx, on, statement) }), "1213")
			return insert(ctx, on, 3)
		})
		if !errors.Is(err, storage.ErrConflict) {
			t.Errorf("%s: %v, want a conflict", statement, err)
		}
		s.expect(statement, "")
	}
}

func readToTheEnd(ctx context.Context, on gorm.ConnPool, query string) error {
	rows, err := on.QueryContext(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()
	for more := true; more; {
		more = rows.Next()
	}
	return rows.Err()
}

func TestFirstTransactionOfAStoreNoticesAHiddenDeadlock(t *testing.T) {
	t.Parallel()
	s := newSite(t, "own mariadb")
	s.addHidingTriggers()
	err := s.gorm.Transaction(func(tx *gorm.DB) error { return s.insertLosingDeadlock(t.Context(), tx.Statement.ConnPool) })
	if !errors.Is(err, storage.ErrConflict) {
		t.Errorf("got %v, want a conflict", err)
	}
}

// Migration tools do this.
func TestTransactionBegunOnContextDBContinuesAfterDDL(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		for ddl, fails := range map[string]bool{"CREATE TABLE further (n int)": false, "ALTER TABLE items ADD COLUMN n int": true} {
			harness.Must(s.T, s.gorm.Transaction(func(tx *gorm.DB) error {
				on := tx.Statement.ConnPool
				harness.Must(s.T, insert(s.Context(), on, 1))
				if err := tx.Exec(ddl).Error; (err != nil) != fails {
					s.Errorf("%s: %v", ddl, err)
				}
				harness.Must(s.T, insert(s.Context(), on, 3))
				if n := harness.Int(s.T, tx, "SELECT ROW_COUNT()"); n != 1 {
					s.Errorf("%s: ROW_COUNT() is %d, want 1", ddl, n)
				}
				return nil
			}))
			s.expect(ddl, "", 1, 3)
		}
	})
}
