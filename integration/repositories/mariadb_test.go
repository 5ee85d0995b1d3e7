package repositories

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

// MariaDB refuses savepoints in a transaction that has used an Aria table.
func TestHandlerThatReadsAnAriaTable(t *testing.T) {
	t.Parallel()
	eachSite(t, func(s *site) {
		harness.Must(s.T, s.gorm.Exec("CREATE TABLE rates ENGINE=Aria TRANSACTIONAL=1 AS SELECT 1 AS n").Error)
		other := newSite(s.T, "mariadb").gorm
		harness.Must(s.T, other.Exec("CREATE PROCEDURE harmless() DO 1").Error)
		harness.Must(s.T, other.Exec("CREATE PROCEDURE restarts() BEGIN ROLLBACK; START TRANSACTION; END").Error)
		database := harness.Strings(s.T, other, "SELECT DATABASE()")[0]
		call := func(procedure string) work {
			return func(ctx context.Context) error {
				return s.gorm.WithContext(ctx).Exec("CALL " + database + "." + procedure).Error
			}
		}
		afterAria := func(then work) work {
			return func(ctx context.Context) error {
				var n int
				err := s.sql.QueryRowContext(ctx, "SELECT n FROM rates").Scan(&n)
				return errors.Join(err, insert(ctx, s.sql, n), then(ctx))
			}
		}
		s.start()
		s.commits("a tolerated duplicate", afterAria(func(ctx context.Context) error {
			s.refused("duplicate", insert(ctx, s.sql, 1), "1062")
			return cap.Publish(ctx, nil, "insert", 2)
		}), 1, 2)
		s.commits("a procedure", afterAria(call("harmless")), 1)
		s.fails("a procedure that replaces the transaction", "transaction", afterAria(call("restarts")))
	}, "mariadb", "own mariadb")
}

func TestColumnsAfterTheLastRowOfAResult(t *testing.T) {
	t.Parallel()
	s := newSite(t, "mariadb")
	harness.Must(t, s.gorm.Exec("CREATE PROCEDURE two() BEGIN SELECT 1 AS a; SELECT 'x' AS b, 2 AS c; END").Error)
	describe := func(ctx context.Context, db *sql.DB) (text string) {
		rows, err := db.QueryContext(ctx, "CALL two()")
		harness.Must(t, err)
		defer rows.Close()
		for more := true; more; more = rows.NextResultSet() {
			for rows.Next() {
				text += "row "
			}
			if text != "row " {
				continue // the plain pool's driver may or may not have closed the last result
			}
			names, err := rows.Columns()
			harness.Must(t, err)
			types, err := rows.ColumnTypes()
			harness.Must(t, err)
			text += fmt.Sprintln(names, len(types), types[0].DatabaseTypeName())
		}
		harness.Must(t, rows.Err())
		return text
	}
	plain, err := s.store.DB().DB()
	harness.Must(t, err)
	if got, want := describe(t.Context(), s.sql), describe(t.Context(), plain); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// typeScanner records the type of the value that the driver gives it.
type typeScanner struct{ name string }

func (s *typeScanner) Scan(value any) error {
	s.name = fmt.Sprintf("%T", value)
	return nil
}

func TestScannerGetsTheSameUnsignedValueWithInterpolateParams(t *testing.T) {
	t.Parallel()
	const want = "int64"
	for _, kind := range []string{"mariadb", "own mariadb"} {
		var got typeScanner
		harness.Must(t, newSite(t, kind).sql.QueryRowContext(t.Context(), "SELECT CAST(? AS UNSIGNED) + 10000000000", 1).Scan(&got))
		if got.name != want {
			t.Errorf("%s: the scanner got %s, want %s", kind, got.name, want)
		}
	}
}
