package repositories

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
)

// opaqueConnector stands for a wrapper in which the driver's connection cannot be found.
type opaqueConnector struct{ driver.Connector }

type opaqueConn struct {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext

	decoy driver.Conn //nolint:unused // a second connection makes the first ambiguous
}

func (c opaqueConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return opaqueConn{Conn: conn, ConnBeginTx: conn.(driver.ConnBeginTx), ExecerContext: conn.(driver.ExecerContext)}, nil
}

func newOpaqueSite(t *testing.T) *site {
	t.Helper()
	connector, err := mysqldriver.NewConnector(harness.NewMariaDB(t))
	harness.Must(t, err)
	pool := sql.OpenDB(opaqueConnector{connector})
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	s := &site{T: t, kind: "own opaque mariadb"}
	s.store, err = mysql.OpenDB(pool, gormstore.Config{})
	harness.Must(t, err)
	s.prepare()
	return s
}

// addHidingTriggers makes the insert of item 2 or 4 lock a row within DO.
func (s *site) addHidingTriggers() {
	if !harness.Mentions(harness.Strings(s.T, s.gorm, "SELECT version()"), "MariaDB") {
		s.Skip("only MariaDB hides a deadlock")
	}
	for _, statement := range []string{
		"CREATE TABLE stock (id int PRIMARY KEY, n int) SELECT seq AS id, 0 AS n FROM seq_1_to_200",
		"CREATE FUNCTION reserve() RETURNS INT DETERMINISTIC BEGIN UPDATE stock SET n = n + 1 WHERE id = 2; RETURN 1; END",
		"CREATE TRIGGER reserves AFTER INSERT ON items FOR EACH ROW IF NEW.n = 2 THEN DO reserve(); END IF",
		"CREATE TRIGGER reserves_first BEFORE INSERT ON items FOR EACH ROW IF NEW.n = 4 THEN DO reserve(); END IF",
	} {
		harness.Must(s.T, s.gorm.Exec(statement).Error)
	}
}

// eachHidingSite runs a test on started sites with those triggers.
func eachHidingSite(t *testing.T, test func(s *site)) {
	t.Helper()
	prepared := func(s *site) {
		s.addHidingTriggers()
		s.start()
		test(s)
	}
	eachSite(t, prepared, "mariadb", "own mariadb")
	t.Run("own opaque mariadb", func(t *testing.T) {
		t.Parallel()
		prepared(newOpaqueSite(t))
	})
}

// losingDeadlock runs a statement that needs row 2 of stock, and makes its transaction the victim of a deadlock.
func (s *site) losingDeadlock(ctx context.Context, on execer, statement func() error) error {
	if _, err := on.ExecContext(ctx, "UPDATE stock SET n = n + 1 WHERE id = 1"); err != nil {
		return err
	}
	winner := s.store.DB().Begin(&sql.TxOptions{Isolation: sql.LevelReadCommitted}) // it changes more rows
	defer winner.Rollback()
	if err := winner.Exec("UPDATE stock SET n = n + 1 WHERE id > 1").Error; err != nil {
		return err
	}
	var waiting sync.WaitGroup
	defer waiting.Wait()
	waiting.Go(func() {
		if err := winner.Exec("UPDATE stock SET n = n + 1 WHERE id = 1").Error; err != nil {
			s.Errorf("the other transaction has lost: %v", err)
		}
	})
	return statement()
}

func (s *site) insertLosingDeadlock(ctx context.Context, on execer) error {
	return s.losingDeadlock(ctx, on, func() error { return insert(ctx, on, 2) })
}

func TestHiddenDeadlockIsAConflictOfJoinTx(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		for name, last := range map[string]work{
			"a write": func(ctx context.Context) error { return s.insertLosingDeadlock(ctx, s.sql) },
			"a write after a tolerated error": func(ctx context.Context) error {
				return s.losingDeadlock(ctx, s.sql, func() error {
					_, err := s.sql.ExecContext(ctx, "INSERT INTO stock VALUES (1, 0)")
					s.refused("a duplicate", err, "1062")
					return insert(ctx, s.sql, 2)
				})
			},
			"a write after its trigger": func(ctx context.Context) error {
				return s.losingDeadlock(ctx, s.sql, func() error { return insert(ctx, s.sql, 4) })
			},
			"a write that returns rows": func(ctx context.Context) error {
				return s.losingDeadlock(ctx, s.sql, func() error {
					return s.sql.QueryRowContext(ctx, "INSERT INTO items VALUES (?) RETURNING n", 2).Scan(new(int))
				})
			},
		} {
			err := s.bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
				if err := s.bus.Publish(ctx, tx, "insert", 9); err != nil {
					return err
				}
				return last(ctx)
			})
			if !errors.Is(err, storage.ErrConflict) && !s.store.IsConflict(err) {
				s.Errorf("%s: %v, want a conflict", name, err)
			}
			s.expect(name, "")
		}
	})
}

func TestHandlerIsRepeatedWholeAfterAHiddenDeadlock(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		var calls atomic.Int32
		s.handle("run", func(ctx context.Context) error {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt > 1 {
				return errors.New("the conflict has counted as an attempt")
			}
			err := insert(ctx, s.sql, 1)
			if err == nil && calls.Add(1) == 1 {
				err = s.insertLosingDeadlock(ctx, s.sql)
			}
			if err != nil {
				return err
			}
			return insert(ctx, s.sql, 3) // it is a duplicate if the first call has committed it
		})
		s.expect("the handler", "", 1, 3)
		if calls.Load() != 2 {
			s.Errorf("%d calls, want 2", calls.Load())
		}
	})
}

// Only the pool of mysql.Open sees the statements of a transaction that the application has begun on it.
func TestHiddenDeadlockOnThePlainTransactionFailsItsCommit(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		err := s.bus.InTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
			if err := s.bus.Publish(ctx, tx, "insert", 9); err != nil {
				return err
			}
			on := tx.(*gorm.DB).Statement.ConnPool
			if err := s.insertLosingDeadlock(ctx, on); err != nil {
				return err
			}
			return insert(ctx, on, 3)
		})
		if !errors.Is(err, storage.ErrConflict) && !s.store.IsConflict(err) {
			s.Errorf("got %v, want a conflict", err)
		}
		s.expect("InTx", "")
		if s.kind != "mariadb" {
			return
		}
		err = s.store.DB().Transaction(func(tx *gorm.DB) error {
			if err := s.insertLosingDeadlock(s.Context(), tx.Statement.ConnPool); err != nil {
				return err
			}
			return insert(s.Context(), tx.Statement.ConnPool, 3)
		})
		if !s.store.IsConflict(err) {
			s.Errorf("the application's transaction: %v, want a conflict", err)
		}
		s.expect("the application's transaction", "")
	})
}

func TestHandlerOnThePlainTransactionIsRepeatedWhole(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		var calls atomic.Int32
		handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, _ int) error {
			err := insert(ctx, tx, 1)
			if err == nil && calls.Add(1) == 1 {
				err = s.insertLosingDeadlock(ctx, tx)
			}
			if err != nil {
				return err
			}
			return insert(ctx, tx, 3) // it is a duplicate if the first call has committed it
		})
		s.handle("run", func(ctx context.Context) error { return handler(ctx, 0) })
		s.expect("the handler", "", 1, 3)
		if calls.Load() != 2 {
			s.Errorf("%d calls, want 2", calls.Load())
		}
	})
}

// indirectInserts insert item 2 with words that do not show whether they can commit.
func (s *site) indirectInserts() []string {
	harness.Must(s.T, s.gorm.Exec("CREATE PROCEDURE place() INSERT INTO items VALUES (2)").Error)
	return []string{
		"CALL place()",
		"SET STATEMENT max_statement_time = 60 FOR INSERT INTO items VALUES (2)",
		"EXECUTE IMMEDIATE 'INSERT INTO items VALUES (2)'",
	}
}

// runLosingDeadlock ignores the error of a further write, which must be refused.
func (s *site) runLosingDeadlock(ctx context.Context, on execer, statement string, writesMore bool) error {
	err := s.losingDeadlock(ctx, on, func() error {
		_, err := on.ExecContext(ctx, statement)
		return err
	})
	if writesMore {
		_ = insert(ctx, on, 3)
	}
	return err
}

func TestHiddenDeadlockInAProcedureFailsTheWholeTransaction(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		for _, statement := range s.indirectInserts() {
			for _, writesMore := range []bool{false, true} {
				order := func(ctx context.Context, tx cap.Tx, on execer) error {
					if err := s.bus.Publish(ctx, tx, "insert", 9); err != nil {
						return err
					}
					return s.runLosingDeadlock(ctx, on, statement, writesMore)
				}
				plain := func(ctx context.Context, tx cap.Tx) error { return order(ctx, tx, tx.(*gorm.DB).Statement.ConnPool) }
				errs := map[string]error{
					"JoinTx": s.bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error { return order(ctx, tx, s.sql) }),
					"InTx":   s.bus.InTx(s.Context(), plain),
				}
				if s.kind == "mariadb" {
					errs["the application's transaction"] = s.store.DB().Transaction(func(tx *gorm.DB) error { return plain(s.Context(), tx) })
				}
				for name, err := range errs {
					want := storage.ErrTxDone
					if name == "the application's transaction" {
						want = sql.ErrTxDone
					}
					if !errors.Is(err, want) || errors.Is(err, storage.ErrConflict) || s.store.IsConflict(err) {
						s.Errorf("%s with %s: %v, want ErrTxDone and no conflict", name, statement, err)
					}
				}
				s.expect(statement, "")
			}
		}
	})
}

func TestHandlerWritesNothingAfterAHiddenDeadlockInAProcedure(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		call := s.indirectInserts()[0]
		var calls atomic.Int32
		s.fails("a returned error", "may be committed", func(ctx context.Context) error {
			calls.Add(1)
			return s.runLosingDeadlock(ctx, s.sql, call, true)
		})
		s.fails("an ignored error", "may be committed", func(ctx context.Context) error {
			calls.Add(1)
			_ = s.runLosingDeadlock(ctx, s.sql, call, true)
			return nil
		})
		if calls.Load() != 2 { // a retry would repeat whatever the procedure has committed
			s.Errorf("%d calls, want one for each message", calls.Load())
		}
	})
}

func TestHiddenDeadlockWithoutAutocommitFailsTheCommit(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		for _, statement := range []string{"INSERT INTO items VALUES (2)", s.indirectInserts()[0]} {
			err := s.bus.InTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
				on := tx.(*gorm.DB).Statement.ConnPool
				if _, err := on.ExecContext(ctx, "SET autocommit = 0"); err != nil {
					return err
				}
				return s.runLosingDeadlock(ctx, on, statement, false)
			})
			if !errors.Is(err, storage.ErrTxDone) && !s.store.IsConflict(err) {
				s.Errorf("%s: %v, want ErrTxDone or a conflict", statement, err)
			}
		}
	})
}

func TestWatchForHiddenDeadlocksGivesNoWrongCount(t *testing.T) {
	t.Parallel()
	eachHidingSite(t, func(s *site) {
		harness.Must(s.T, s.bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error {
			var changed, found int
			_, err := s.sql.ExecContext(ctx, "UPDATE stock SET n = n + 1 WHERE id <= 5")
			harness.Must(s.T, err)
			err = s.sql.QueryRowContext(ctx, "SELECT ROW_COUNT()").Scan(&changed)
			if s.kind == "own opaque mariadb" {
				s.refused("ROW_COUNT()", err, "RowsAffected")
			} else if err != nil || changed != 5 {
				s.Errorf("ROW_COUNT() is %d with the error %v, want 5", changed, err)
			}
			harness.Must(s.T, s.sql.QueryRowContext(ctx, "SELECT SQL_CALC_FOUND_ROWS id AS row_count FROM stock LIMIT 1").Scan(new(int)))
			harness.Must(s.T, s.sql.QueryRowContext(ctx, "SELECT FOUND_ROWS()").Scan(&found))
			if found != 200 {
				s.Errorf("FOUND_ROWS() is %d, want 200", found)
			}
			return nil
		}))
	})
}
