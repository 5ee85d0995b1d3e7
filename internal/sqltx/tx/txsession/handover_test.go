package txsession

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/diag/callsite"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

const updateAccounts = "UPDATE accounts SET cents = 0"

// expectCommit commits tx and the whole transaction, and compares the time since begun.
func (s shared) expectCommit(tx Scope, begun time.Time, want time.Duration) {
	s.Helper()
	if err := errors.Join(tx.Commit(s.Context()), s.commit()); err != nil || time.Since(begun) != want {
		s.Errorf("%v after %s, want a commit after %s", err, time.Since(begun), want)
	}
}

func TestGoroutineOfTheFirstStatementMayNest(t *testing.T) {
	t.Parallel()
	for _, first := range []string{updateAccounts, "SELECT 1"} { // a read runs in the background
		inSharedTx(t, func(s shared) {
			var tx Scope
			child(func() { tx = s.begin(s.root) })
			begun := time.Now()
			_, err := Statement(s.Context(), tx, first, nil, func(context.Context, []any) (int, error) { return 0, nil })
			s.must(errors.Join(err, s.run(s.root, updateAccounts, nil), s.run(tx, updateAccounts, nil)))
			s.expectCommit(tx, begun, 0)
		})
	}
}

func TestBeginnerMayNestAfterAWorkerMadeTheFirstStatement(t *testing.T) {
	t.Parallel()
	inSharedTx(t, func(s shared) {
		tx := s.begin(s.root)
		begun := time.Now()
		unrelated(func() { s.must(s.run(tx, "SELECT 1", nil)) })
		for _, in := range []Scope{tx, s.root, tx} {
			s.must(s.run(in, updateAccounts, nil))
		}
		s.expectCommit(tx, begun, 0)
	})
}

func TestChildOfTheBeginnerDoesNotBecomeTheHolder(t *testing.T) {
	t.Parallel()
	inSharedTx(t, func(s shared) {
		tx := s.begin(s.root)
		begun := time.Now()
		child(func() { s.must(s.run(tx, updateAccounts, nil)) })
		s.must(errors.Join(s.run(s.root, updateAccounts, nil), s.run(tx, updateAccounts, nil)))
		s.expectCommit(tx, begun, 0)
	})
}

func TestFirstStatementMayBeInANestedTransaction(t *testing.T) {
	t.Parallel()
	inSharedTx(t, func(s shared) {
		var tx Scope
		child(func() { tx = s.begin(s.root) })
		begun := time.Now()
		inner := s.begin(tx)
		s.must(errors.Join(s.run(inner, updateAccounts, nil), inner.Commit(s.Context()), s.run(s.root, updateAccounts, nil)))
		s.expectCommit(tx, begun, 0)
	})
}

// If the first read of the second transaction could pass, each would then wait for the other.
func TestStrictTransactionsThatBeginWithAReadRunInSeries(t *testing.T) {
	t.Parallel()
	inSharedTx(t, func(s shared) {
		s.session.level = sql.LevelSerializable
		var all sync.WaitGroup
		for range 2 {
			all.Go(func() {
				tx, err := s.root.Begin(s.Context(), sql.LevelSerializable, nil)
				s.must(errors.Join(err, s.run(tx, "SELECT * FROM accounts", nil)))
				time.Sleep(time.Second)
				s.must(errors.Join(s.run(tx, updateAccounts, nil), tx.Commit(s.Context())))
			})
		}
		all.Wait()
		s.must(s.commit())
	})
}

func TestGoroutineWithoutAnIDIsNeverNested(t *testing.T) {
	t.Parallel()
	sp := &savepoint{session: &Session{}, holder: &holder{}}
	if got := sp.relationOf(&request{kind: sqlkind.Write, caller: &callsite.Goroutine{}}); got != competing {
		t.Errorf("the relation is %d", got)
	}
}

func TestLongWaitIsLoggedOnceForEachCallSite(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		query   string
		timeout time.Duration
		want    int
	}{
		"whole wait":   {"SELECT * FROM accounts", time.Hour, 2},
		"context ends": {"SELECT * FROM accounts", time.Second, 2},
		"short wait":   {"SELECT * FROM prices", time.Hour, 0},
	} {
		inSharedTx(t, func(s shared) {
			var log strings.Builder
			notes := &advice.Notes{Log: slog.New(slog.NewTextHandler(&log, nil))}
			ctx := ctxtx.With(s.Context(), ctxtx.State{Escapes: &ctxtx.Escapes{Notes: notes}})
			read := func() {
				ctx, cancel := context.WithTimeout(ctx, c.timeout)
				defer cancel()
				_ = s.root.Run(ctx, func(context.Context, *Session) error { return nil }, c.query)
			}
			for _, site := range []func(){read, read, func() { read() }} {
				tx, err := s.root.Begin(ctx, sql.LevelDefault, nil)
				s.must(errors.Join(err, s.run(tx, updateAccounts, nil)))
				unrelated(site)
				s.must(tx.Commit(ctx))
			}
			s.must(s.commit())
			if got := strings.Count(log.String(), "run the statement in that transaction"); got != c.want {
				s.Errorf("%s: want %d warnings in %q", name, c.want, log.String())
			}
		})
	}
}
