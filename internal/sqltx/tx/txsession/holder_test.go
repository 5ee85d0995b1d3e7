package txsession

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// shared is an owned transaction on the model of PostgreSQL, in virtual time.
type shared struct {
	*testing.T

	session *Session
	root    Scope
	end     context.CancelFunc
}

func inSharedTx(t *testing.T, test func(s shared)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		defer end()
		db := &database{t: t}
		test(shared{t, Own(ctx, db, sql.LevelDefault), Scope{Key: db, Conn: db, Rules: Postgres{}}, end})
	})
}

func (s shared) must(err error) {
	s.Helper()
	if err != nil {
		s.Error(err)
	}
}

func (s shared) begin(in Scope) Scope {
	tx, err := in.Begin(s.Context(), sql.LevelDefault, nil)
	s.must(err)
	return tx
}

func (s shared) run(in Scope, query string, f func()) error {
	return in.Run(s.Context(), func(context.Context, *Session) error {
		if f != nil {
			f()
		}
		return nil
	}, query)
}

func (s shared) commit() error {
	nothing := func() error { return nil }
	return s.session.Commit(s.Context(), nothing, nothing)
}

// add reads a balance with a lock, and stores it after a pause.
func (s shared) add(tx Scope, balance *int, pause time.Duration) error {
	var read int
	err := s.run(tx, "SELECT cents FROM accounts FOR UPDATE", func() { read = *balance })
	time.Sleep(pause)
	return errors.Join(err, s.run(tx, "UPDATE accounts SET cents = $1", func() { *balance = read + 1 }), tx.Commit(s.Context()))
}

// unrelated runs f in a goroutine that the caller has not started, and waits for it.
func unrelated(f func()) {
	var done sync.WaitGroup
	done.Go(func() { done.Go(f) })
	done.Wait()
}

func child(f func()) {
	var done sync.WaitGroup
	done.Go(f)
	done.Wait()
}

func TestTransactionsOfGoroutinesLoseNoUpdate(t *testing.T) {
	t.Parallel()
	const pause = idleLimit - time.Millisecond
	for name, start := range map[string]func(s shared, all *sync.WaitGroup, balance *int){
		"each begins its own": func(s shared, all *sync.WaitGroup, balance *int) {
			for range 10 {
				all.Go(func() { s.must(s.add(s.begin(s.root), balance, pause)) })
			}
		},
		"one begins all": func(s shared, all *sync.WaitGroup, balance *int) {
			for range 10 {
				tx := s.begin(s.root)
				all.Go(func() { s.must(s.add(tx, balance, pause)) })
			}
		},
		"beside their parent": func(s shared, all *sync.WaitGroup, balance *int) {
			for i := range 9 {
				all.Go(func() {
					time.Sleep(time.Second)
					if i%2 == 0 {
						s.must(s.run(s.root, "UPDATE accounts SET cents = cents + 1", func() { *balance++ }))
					} else {
						s.must(s.add(s.begin(s.root), balance, pause))
					}
				})
			}
			s.must(s.add(s.begin(s.root), balance, pause))
		},
		"within a repository's transaction": func(s shared, all *sync.WaitGroup, balance *int) {
			outer := s.begin(s.root)
			for range 10 {
				all.Go(func() { s.must(s.add(s.begin(outer), balance, pause)) })
			}
			all.Wait()
			s.must(outer.Commit(s.Context()))
		},
	} {
		inSharedTx(t, func(s shared) {
			var all sync.WaitGroup
			balance := 0
			begun := time.Now()
			start(s, &all, &balance)
			all.Wait()
			if err := s.commit(); err != nil || balance != 10 || time.Since(begun) > 10*pause {
				s.Errorf("%s: balance %d after %s (%v), want 10 without a needless wait", name, balance, time.Since(begun), err)
			}
		})
	}
}

func TestSlowTransactionsFailInsteadOfLosingAnUpdate(t *testing.T) {
	t.Parallel()
	inSharedTx(t, func(s shared) {
		var all sync.WaitGroup
		balance := 0
		for range 3 {
			all.Go(func() {
				if tx, err := s.root.Begin(s.Context(), sql.LevelDefault, nil); err == nil {
					_ = s.add(tx, &balance, 2*idleLimit) // ignoring it must not help
				}
			})
		}
		all.Wait()
		if err := s.commit(); !errors.Is(err, errInterleaved) {
			s.Errorf("commit with the balance %d: %v", balance, err)
		}
	})
}

func TestHolderThatWaitsForOtherGoroutines(t *testing.T) {
	t.Parallel()
	const (
		read   = "SELECT * FROM accounts"
		lock   = "SELECT * FROM accounts FOR UPDATE"
		insert = "INSERT INTO accounts VALUES (1)"
		update = `UPDATE public."accounts" SET cents = 0`
		upsert = "INSERT INTO accounts VALUES (1) ON CONFLICT (id) DO UPDATE SET cents = 0"
		other  = "DELETE FROM lines"
		set    = "SET LOCAL app.tenant = 'a'"
	)
	itself := func(f func()) { f() }
	for i, c := range []struct {
		holder, theirs string
		from           func(func())
		wait           time.Duration
		want           error // of the holder's next statement
	}{
		{lock, update, itself, 0, nil},
		{insert, other, child, childIdleLimit, nil},
		{insert, "SELECT * FROM lines FOR UPDATE", child, childIdleLimit, nil},
		{insert, "SELECT next_number()", child, childIdleLimit, nil},
		{insert, update, child, idleLimit, errInterleaved},
		{insert, upsert, child, idleLimit, errInterleaved},
		{insert, lock, child, idleLimit, errInterleaved},
		{read, lock, child, childIdleLimit, nil},
		{update, other, child, childIdleLimit, nil},
		{lock, insert, child, childIdleLimit, nil},
		{set, read, child, childIdleLimit, nil},
		{update, upsert, child, idleLimit, errInterleaved},
		{update, lock, child, idleLimit, errInterleaved},
		{lock, other, child, idleLimit, errInterleaved},
		{set, insert, child, idleLimit, errInterleaved},
		{lock, read, unrelated, childIdleLimit, nil},
		{other, read, unrelated, childIdleLimit, nil},
		{update, read, unrelated, idleLimit, nil},
		{other + ";" + insert, read, unrelated, idleLimit, nil},
		{set, read, unrelated, idleLimit, nil},
		{insert, insert, unrelated, idleLimit, nil},
		{update, other, unrelated, idleLimit, nil},
		{insert, upsert, unrelated, idleLimit, errInterleaved},
		{insert, "SELECT next_number()", unrelated, idleLimit, errInterleaved},
	} {
		for _, continues := range []bool{false, true} {
			inSharedTx(t, func(s shared) {
				tx := s.begin(s.root)
				s.must(s.run(tx, c.holder, nil))
				begun := time.Now()
				c.from(func() { s.must(errors.Join(s.run(s.root, c.theirs, nil), s.run(s.root, c.theirs, nil))) })
				var err, want error
				if continues {
					want = c.want
					err = s.run(tx, insert, nil)
				}
				err = errors.Join(err, tx.Commit(s.Context()), s.commit())
				if !errors.Is(err, want) || time.Since(begun) != c.wait {
					s.Errorf("case %d, continues %v: %v after %s, want %v after %s", i, continues, err, time.Since(begun), want, c.wait)
				}
			})
		}
	}
}

// A goroutine reads pages, and the holder stores each before the next is read.
func TestReadsWaitOnceForAnIdleHolder(t *testing.T) {
	t.Parallel()
	for table, wait := range map[string]time.Duration{"originals": childIdleLimit, "copies": idleLimit} {
		inSharedTx(t, func(s shared) {
			tx := s.begin(s.root)
			begun := time.Now()
			for range 100 {
				s.must(s.run(tx, "INSERT INTO copies VALUES (1)", nil))
				unrelated(func() { s.must(s.run(s.root, "SELECT * FROM "+table, nil)) })
			}
			if err := errors.Join(tx.Commit(s.Context()), s.commit()); err != nil || time.Since(begun) != wait {
				s.Errorf("%s: %v after %s", table, err, time.Since(begun))
			}
		})
	}
}

func TestWaitEndsWithItsContextOrTheTransaction(t *testing.T) {
	t.Parallel()
	inSharedTx(t, func(s shared) {
		s.must(s.run(s.begin(s.root), "SELECT 1 FOR UPDATE", nil))
		begun := time.Now()
		short, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		time.AfterFunc(2*time.Second, func() { s.must(s.commit()) })
		unrelated(func() {
			cancelled := s.root.RunOwn(short, func() error { return nil })
			ended := s.run(s.root, "DELETE FROM t", nil) //nolint:contextcheck // it must outlast the short context
			if !errors.Is(cancelled, context.DeadlineExceeded) || !errors.Is(ended, ErrEnded) || time.Since(begun) != 2*time.Second {
				s.Errorf("%v and %v after %s", cancelled, ended, time.Since(begun))
			}
		})
	})
}

func TestCancelledStatement(t *testing.T) {
	t.Parallel()
	const timeout = time.Second
	for name, c := range map[string]struct {
		query          string
		arg            any
		takes, txEnds  time.Duration
		returns, frees time.Duration
		commits        bool
	}{
		"read":                  {"SELECT $1", 1, 5 * time.Second, time.Hour, timeout, 5 * time.Second, true},
		"read with a pointer":   {"SELECT $1", new(int), 5 * time.Second, time.Hour, 5 * time.Second, 5 * time.Second, true},
		"endless read":          {"SELECT $1", 1, time.Hour, time.Hour, timeout, timeout + cancelledReadLimit, false},
		"read and then timeout": {"SELECT $1", 1, time.Hour, 2 * time.Second, timeout, 2 * time.Second, false},
		"write":                 {"DELETE FROM t", 1, 5 * time.Second, time.Hour, timeout, timeout, false},
	} {
		inSharedTx(t, func(s shared) {
			defer time.AfterFunc(c.txEnds, s.end).Stop()
			ctx, cancel := context.WithTimeout(s.Context(), timeout)
			defer cancel()
			begun := time.Now()
			_, _ = Statement(ctx, s.root, c.query, []any{c.arg}, func(ctx context.Context, _ []any) (int, error) {
				select {
				case <-ctx.Done():
				case <-time.After(c.takes):
				}
				return 0, ctx.Err()
			})
			returned := time.Since(begun)
			if err := s.commit(); returned != c.returns || time.Since(begun) != c.frees || (err == nil) != c.commits {
				s.Errorf("%s: returned after %s; the commit came after %s: %v", name, returned, time.Since(begun), err)
			}
		})
	}
}

// The child's transaction begins with a statement that need not wait, and then waits for its parent's lock.
func TestParentContinuesWhileItsChildWaitsForIt(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"SELECT 1", "INSERT INTO entries VALUES (1)"} {
		inSharedTx(t, func(s shared) {
			const pause = 10 * childIdleLimit
			var all sync.WaitGroup
			balance := 0
			begun := time.Now()
			all.Go(func() {
				time.Sleep(time.Millisecond)
				tx := s.begin(s.root)
				s.must(s.run(tx, first, nil))
				s.must(s.add(tx, &balance, pause))
			})
			s.must(s.add(s.begin(s.root), &balance, pause))
			all.Wait()
			if err := s.commit(); err != nil || balance != 2 || time.Since(begun) >= idleLimit {
				s.Errorf("%s: balance %d after %s (%v), want 2 without a needless wait", first, balance, time.Since(begun), err)
			}
		})
	}
}
