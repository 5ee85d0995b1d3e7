package txsession

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

type stateError string

func (e stateError) Error() string    { return "SQLSTATE " + string(e) }
func (e stateError) SQLState() string { return string(e) }

// database models one transaction of PostgreSQL.
type database struct {
	t       *testing.T
	rows    []int
	marks   []mark
	aborted bool
}

type mark struct {
	name string
	rows int
}

func (d *database) ExecContext(_ context.Context, query string, _ ...any) (sql.Result, error) {
	verb, name, _ := strings.Cut(query, "SAVEPOINT ")
	i := slices.IndexFunc(d.marks, func(m mark) bool { return m.name == name })
	switch {
	case d.aborted && verb != "ROLLBACK TO ":
		return nil, stateError("25P02")
	case (verb == "") != (i < 0):
		d.t.Fatalf("%s, with the savepoints %v", query, d.marks)
	case verb == "":
		d.marks = append(d.marks, mark{name, len(d.rows)})
	case verb == "RELEASE ":
		d.marks = d.marks[:i]
	default:
		d.rows = d.rows[:d.marks[i].rows]
		d.marks = d.marks[:i+1]
		d.aborted = false
	}
	return nil, nil
}

// repository is an open transaction, with the rows that it would have on a connection of its own.
type repository struct {
	scope Scope
	rows  []int
	marks []int
}

// TestCommitKeepsExactlyTheCommittedWrites interleaves the transactions of repositories at random. If the whole
// transaction commits, it has the rows that they would have left on a pool. Without overlaps, it always commits.
func TestCommitKeepsExactlyTheCommittedWrites(t *testing.T) {
	t.Parallel()
	committed := 0
	for seed := range uint64(4000) {
		overlaps := seed%4 != 0
		got, want, err := interleave(t, rand.New(rand.NewPCG(seed, 0)), overlaps) //nolint:gosec // a seeded test
		if err == nil && !slices.Equal(got, want) || err != nil && !overlaps {
			t.Fatalf("seed %d: rows %v, want %v; commit: %v", seed, got, want, err)
		}
		if err == nil && overlaps {
			committed++
		}
	}
	if committed < 500 {
		t.Errorf("only %d transactions with overlaps have committed", committed)
	}
}

func interleave(t *testing.T, random *rand.Rand, overlaps bool) (got, want []int, err error) {
	t.Helper()
	ctx := t.Context()
	db := &database{t: t}
	session := Own(ctx, db, sql.LevelDefault)
	root := &repository{scope: Scope{Tx: Tx{Key: db, Conn: db, Rules: Postgres{}}}}
	open := []*repository{root}
	for step := 0; step < 16 || !overlaps && len(open) > 1; step++ {
		i := len(open) - 1
		if overlaps {
			i = random.IntN(len(open))
		}
		r := open[i]
		run := func(query string, f func() error) bool {
			return r.scope.Run(ctx, func(context.Context, *Session) error { return f() }, query) == nil
		}
		switch action := random.IntN(12); {
		case action < 4:
			if run("INSERT", func() error { db.rows = append(db.rows, step); return nil }) {
				r.rows = append(r.rows, step)
			}
		case action == 4:
			run("SELECT 1", func() error { return nil })
		case r == root:
			if scope, err := root.scope.Begin(ctx, sql.LevelDefault, nil); err == nil {
				open = append(open, &repository{scope: scope})
			}
		case action == 5:
			run("INSERT", func() error { db.aborted = true; return stateError("23505") })
		case action == 6:
			if run("SAVEPOINT a", nil) {
				r.marks = append(r.marks, len(r.rows))
			}
		case action == 7:
			if run("ROLLBACK TO a", nil) {
				r.rows = r.rows[:r.marks[len(r.marks)-1]]
			}
		case action == 8:
			if run("RELEASE a", nil) {
				r.marks = r.marks[:len(r.marks)-1]
			}
		case action == 9:
			_ = r.scope.Rollback(ctx)
			open = slices.Delete(open, i, i+1)
		default:
			if r.scope.Commit(ctx) == nil {
				root.rows = append(root.rows, r.rows...)
			}
			open = slices.Delete(open, i, i+1)
		}
	}
	nothing := func() error { return nil }
	err = session.Commit(ctx, nothing, nothing)
	if Owned(db) != nil || err == nil && db.aborted {
		t.Fatalf("the session remains, or has committed an aborted transaction: %v", err)
	}
	return db.rows, slices.Sorted(slices.Values(root.rows)), err
}

func TestStatementInACalloutFailsInsteadOfHanging(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := &database{t: t}
		scope := Scope{Key: db, Conn: db, Rules: Postgres{}}
		err := scope.Run(t.Context(), func(ctx context.Context, s *Session) (err error) {
			s.Callout(func() { err = scope.Run(ctx, func(context.Context, *Session) error { return nil }, "SELECT 1") })
			return err
		}, "COPY")
		if !errors.Is(err, errCallout) {
			t.Fatal(err)
		}
	})
}
