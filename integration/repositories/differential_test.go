package repositories

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

// env is where a step of a program runs.
type env struct {
	pool pool
	tx   transaction // nil outside a repository's transaction
}

func (e env) on() statements {
	if e.tx != nil {
		return e.tx
	}
	return e.pool
}

type step func(ctx context.Context, e env) error

// generator draws programs whose result on the plain pool does not depend on the order of their goroutines,
// and which cannot deadlock there: a transaction changes one account, and the code that it waits for none.
type generator struct {
	*rand.Rand

	site  *site
	items int
	// mayFail is set once the program has a rollback over other code's write, or goroutines that run beside
	// a transaction of their parent. Only then does the manual allow a failure.
	mayFail bool
	// sequential limits call to steps that succeed, and whose statements have a fixed order.
	sequential bool
}

func sequence(steps ...step) step {
	return func(ctx context.Context, e env) error {
		for _, s := range steps {
			if err := s(ctx, e); err != nil {
				return err
			}
		}
		return nil
	}
}

func (g *generator) several(most int, draw func() step) (steps []step) {
	for range 1 + g.IntN(most) {
		steps = append(steps, draw())
	}
	return steps
}

func statement(format string, args ...any) step {
	return func(ctx context.Context, e env) error { return e.on().exec(ctx, fmt.Sprintf(format, args...)) }
}

func (g *generator) program() step {
	return sequence(g.several(3, func() step {
		if g.IntN(3) == 0 {
			return g.call()
		}
		branches := g.several(2, func() step { return sequence(g.several(3, g.call)...) })
		if g.IntN(4) > 0 {
			return goroutines(append(branches, g.call()), sequence())
		}
		g.mayFail = true
		return goroutines(branches, g.call())
	})...)
}

// goroutines runs each branch in a goroutine, and own in the caller's.
func goroutines(branches []step, own step) step {
	return func(ctx context.Context, e env) error {
		errs := make([]error, len(branches))
		var all sync.WaitGroup
		for i, branch := range branches {
			all.Go(func() { errs[i] = branch(ctx, e) })
		}
		err := own(ctx, e)
		all.Wait()
		return errors.Join(append(errs, err)...)
	}
}

// call draws a method of a repository.
func (g *generator) call() step {
	account := 1 + g.IntN(2)
	switch g.IntN(8) {
	case 0:
		return g.add(account)
	case 1:
		return g.insert()
	case 2:
		return g.read()
	case 3:
		if !g.sequential && !g.site.is("sqlite") { // on SQLite, an interrupted read can leave the plain pool's connection with a lock
			return g.cancelledRead()
		}
	}
	ending := g.IntN(10)
	commits := ending < 7
	tx := g.transaction(ending, sequence(g.several(4, func() step { return g.inTransaction(account, commits) })...))
	if g.IntN(4) == 0 {
		return managed(tx)
	}
	return tx
}

func (g *generator) inTransaction(account int, commits bool) step {
	switch g.IntN(10) {
	case 0:
		return g.add(account)
	case 1:
		return g.insert()
	case 2:
		return g.read()
	case 3:
		end := []string{"RELEASE SAVEPOINT a", "ROLLBACK TO SAVEPOINT a"}[g.IntN(2)]
		return sequence(statement("SAVEPOINT a"), g.deposit(account), g.insert(), statement("%s", end))
	case 4:
		return g.otherRepository(commits)
	case 5:
		if g.sequential {
			break
		}
		return goroutines(g.several(2, func() step { return g.otherRepository(commits) }), sequence())
	case 6:
		return inWorker(lookUp)
	}
	return g.deposit(account)
}

// otherRepository draws a call on the pool from within a transaction.
func (g *generator) otherRepository(commits bool) step {
	call := g.read()
	if !g.site.is("sqlite") && (commits || !g.sequential && g.IntN(10) == 0) { // SQLite has one writer
		g.mayFail = g.mayFail || !commits
		call = []step{g.insert(), g.transaction(0, g.insert())}[g.IntN(2)]
	}
	return onPool(call)
}

// transaction ends with a commit, unless ending is 7 (rollback), 8 (duplicate key) or 9 (cancellation).
func (g *generator) transaction(ending int, body step) step {
	return func(ctx context.Context, e env) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		tx, err := e.pool.begin(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = tx.rollback(context.WithoutCancel(ctx)) }()
		switch err := body(ctx, env{e.pool, tx}); {
		case err != nil, ending == 7:
			return err
		case ending == 8 && tx.exec(ctx, "INSERT INTO accounts VALUES (3, 0), (3, 0)") == nil:
			return errors.New("a duplicate key was accepted")
		case ending == 8:
			return nil
		case ending == 9:
			cancel()
			return nil
		}
		return tx.commit(ctx)
	}
}

func (g *generator) add(account int) step {
	return statement("UPDATE accounts SET cents = cents + %d WHERE id = %d", 1+g.IntN(1000), account)
}

func (g *generator) deposit(account int) step {
	amount := 1 + g.IntN(1000)
	return func(ctx context.Context, e env) error {
		cents, err := e.tx.number(ctx, fmt.Sprintf("SELECT cents FROM accounts WHERE id = %d%s", account, g.site.forUpdate()))
		runtime.Gosched()
		return errors.Join(err, statement("UPDATE accounts SET cents = %d WHERE id = %d", cents+amount, account)(ctx, e))
	}
}

// insert adds an item, directly or through a message.
func (g *generator) insert() step {
	g.items++
	n := g.items
	if g.IntN(3) > 0 {
		return statement("INSERT INTO items VALUES (%d)", n)
	}
	return func(ctx context.Context, e env) error {
		var tx cap.Tx
		if e.tx != nil {
			tx = e.tx.value()
		}
		return g.site.bus.Publish(ctx, tx, "insert", n)
	}
}

func (*generator) read() step {
	return func(ctx context.Context, e env) error {
		_, err := e.on().number(ctx, "SELECT abs(count(*)) FROM items")
		return err
	}
}

func (g *generator) cancelledRead() step {
	timeout := time.Duration(g.IntN(3000)) * time.Microsecond
	query := "SELECT count(*) FROM pg_sleep(0.002)"
	if g.site.is("mysql") {
		query = "SELECT sleep(0.002)"
	}
	return func(ctx context.Context, e env) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		_, _ = e.pool.number(ctx, query)
		return nil
	}
}

// result waits for all messages, returns the data and the errors of failed messages, and resets the tables.
func (s *site) result() (data, failures []string) {
	db := s.store.DB()
	harness.WaitIdle(s.T, db)
	data = append(harness.Strings(s.T, db, "SELECT cents FROM accounts ORDER BY id"), harness.Strings(s.T, db, "SELECT n FROM items ORDER BY n")...)
	failures = harness.Strings(s.T, db, "SELECT last_error FROM cap_received WHERE status = ?", int(storage.Failed))
	harness.Must(s.T, errors.Join(db.Exec(s.emptyItems()).Error, db.Exec("DELETE FROM cap_received").Error, db.Exec("UPDATE accounts SET cents = 0").Error))
	return data, failures
}

// emptyItems returns a statement that leaves no deleted rows for InnoDB to purge. An insert locks a deleted row
// with its key, and the purge turns that lock into a gap lock. A program could then deadlock on the plain pool.
func (s *site) emptyItems() string {
	if s.is("mysql") {
		return "TRUNCATE TABLE items"
	}
	return "DELETE FROM items"
}

// TestSameDataAsOnThePlainPool runs random programs on the plain pool, and in a handler that fails once.
// GOCAP_REPOSITORY_SEEDS changes their number.
func TestSameDataAsOnThePlainPool(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, plain pool) {
		s.compareWithPlainPool(following, plain, sequence())
	}, append(harness.Kinds(), "pgx", "own pq", "own mariadb")...)

	// MariaDB refuses savepoints once a transaction has used an Aria table, so the programs end with that.
	for _, kind := range []string{"mariadb", "own mariadb"} {
		t.Run(kind+" with Aria", func(t *testing.T) {
			t.Parallel()
			s := newSite(t, kind)
			harness.Must(t, s.gorm.Exec("CREATE TABLE rates ENGINE=Aria TRANSACTIONAL=1 AS SELECT 1 AS n").Error)
			following, plain := s.sqlPools()
			s.compareWithPlainPool(following, plain, statement("INSERT INTO items SELECT -n FROM rates"))
		})
	}
}

// compareWithPlainPool ends each program with the step last.
func (s *site) compareWithPlainPool(following, plain pool, last step) {
	seeds := int64(25)
	if testenv.IsFull() {
		seeds = testenv.Sized(200, seeds)
	}
	seeds = harness.EnvInt(s.T, "GOCAP_REPOSITORY_SEEDS", seeds)
	s.createAccounts()
	s.start()
	failed := int64(0)
	for seed := range seeds {
		g := &generator{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), site: s} //nolint:gosec // a seeded test
		program := sequence(g.program(), last)
		if err := program(cap.ContextWithTx(s.Context(), cap.NoTx), env{pool: plain}); err != nil {
			s.Fatalf("seed %d on the plain pool: %v", seed, err)
		}
		want, _ := s.result()
		s.handle("run", failingOnce(func(ctx context.Context) error { return program(ctx, env{pool: following}) }))
		got, failures := s.result()
		failure := strings.Join(failures, "\n")
		if g.mayFail && (strings.Contains(failure, "would also undo") || strings.Contains(failure, "could lose an update")) {
			failed++
			want = []string{"0", "0"}
			failure = ""
		}
		if failure != "" || !slices.Equal(got, want) {
			s.Errorf("seed %d: balances and items %v, want %v; failure: %s", seed, got, want, failure)
		}
	}
	s.Logf("%d of %d programs have failed with a documented error", failed, seeds)
	if failed > seeds/5 {
		s.Error("that is not rare")
	}
}
