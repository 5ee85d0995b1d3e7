package mysqlpool

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/sqltx/pool/conncheck"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// TestDroppedConnectionsDoNotDelayStatements: a statement that would meet them one after the other
// works at once.
func TestDroppedConnectionsDoNotDelayStatements(t *testing.T) {
	t.Parallel()
	h, db := through(t, &conncheck.Pool{After: time.Nanosecond, Timeout: 500 * time.Millisecond})
	db.SetMaxIdleConns(5)
	func() {
		for range 5 {
			c, err := db.Conn(t.Context())
			must(t, err)
			defer func() { must(t, c.Close()) }()
			must(t, c.PingContext(t.Context()))
		}
	}()
	h.Forget()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for i := range 3 {
		if _, err := db.ExecContext(ctx, "DO 1"); err != nil {
			t.Fatalf("statement %d: %v", i, err)
		}
	}
	if n := db.Stats().OpenConnections; n > 4 {
		t.Errorf("%d connections are open, of 5 that are dead and one that works", n)
	}
}

// TestTimedUnansweredConnection: it is given up soon, whoever waits for it, because the
// pool opens others behind it.
//
//nolint:paralleltest // timed tests run alone
func TestTimedUnansweredConnection(t *testing.T) {
	testenv.Timed(t)
	h, db := through(t, new(conncheck.Pool))
	testenv.CheckAbandoned(t, db, h.Swallow)
}

// TestEndsWithoutAnswer: a COMMIT is waited for a little longer than its context
// lasts, a ROLLBACK for some seconds, whatever its context.
func TestEndsWithoutAnswer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for word, end := range map[string]func(*sql.Tx) error{"COMMIT": (*sql.Tx).Commit, "ROLLBACK": (*sql.Tx).Rollback} {
		t.Run(word, func(t *testing.T) {
			t.Parallel()
			h, db := through(t, new(conncheck.Pool))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			tx, err := db.BeginTx(ctx, nil)
			must(t, err)
			fell := h.ForgetAt(word)
			ended := make(chan error, 1)
			go func() { ended <- end(tx) }()
			<-fell
			if word == "COMMIT" {
				cancel()
			}
			if err := testwait.Receive(t, "the end of "+word, ended); err == nil || errors.Is(err, sql.ErrTxDone) {
				t.Errorf("%s: %v", word, err)
			}
			if n := db.Stats().InUse; n != 0 {
				t.Errorf("%d connections are in use", n)
			}
		})
	}
}

// TestConnectionsToReadOnlyServerAreReplaced: after a failover the address leads to another one, but
// the connections would stay.
func TestConnectionsToReadOnlyServerAreReplaced(t *testing.T) {
	t.Parallel()
	_, db := through(t, new(conncheck.Pool))
	sessions := func() []int {
		t.Helper()
		ids := make([]int, 3)
		for i := range ids {
			c, err := db.Conn(t.Context())
			must(t, err)
			defer func() { must(t, c.Close()) }()
			must(t, c.QueryRowContext(t.Context(), "SELECT CONNECTION_ID()").Scan(&ids[i]))
		}
		slices.Sort(ids)
		return ids
	}
	db.SetMaxIdleConns(3)
	for _, number := range []int{optionPrevents, readOnlyMode} {
		before := sessions()
		if now := sessions(); !slices.Equal(now, before) {
			t.Fatalf("connections are not used again: %v, then %v", before, now)
		}
		_, err := db.ExecContext(t.Context(), "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = ?, MESSAGE_TEXT = 'read-only'", number)
		if answer := (*mysql.MySQLError)(nil); !errors.As(err, &answer) || int(answer.Number) != number {
			t.Errorf("the answer is %v, want %d", err, number)
		}
		after := sessions()
		for _, id := range after {
			if slices.Contains(before, id) {
				t.Errorf("after %d connection %d is used again", number, id)
			}
		}
		if now := sessions(); !slices.Equal(now, after) {
			t.Errorf("new connections are not used again: %v, then %v", after, now)
		}
	}
}

// through opens a pool to the server by a way that can swallow everything.
func through(t *testing.T, pool *conncheck.Pool) (*testenv.Hole, *sql.DB) {
	t.Helper()
	c, err := mysql.ParseDSN(testenv.MySQL(t))
	must(t, err)
	h := testenv.NewHole(t, c.Addr)
	c.Addr = h.Addr
	c.Logger = &mysql.NopLogger{}
	way, err := newConnector(c.FormatDSN(), c, pool, PreparedReads)
	must(t, err)
	db := sql.OpenDB(way)
	t.Cleanup(func() { must(t, db.Close()) })
	return h, db
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
