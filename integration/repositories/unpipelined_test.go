package repositories

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// This file compares postgres.Open with and without pipelining.

// programTag identifies a program's transactions in the server's log.
const programTag = " /* program */"

// transcript has the result of each call that a sequential program has made.
type transcript []string

func (t *transcript) add(call string, err error) error {
	*t = append(*t, fmt.Sprintf("%s: %v", call, err))
	return err
}

type recordedStatements struct {
	on    statements
	calls *transcript
}

func (r recordedStatements) exec(ctx context.Context, query string) error {
	return r.calls.add(query, r.on.exec(ctx, query+programTag))
}

func (r recordedStatements) number(ctx context.Context, query string, args ...any) (int, error) {
	n, err := r.on.number(ctx, query+programTag, args...)
	return n, r.calls.add(fmt.Sprintf("%s = %d", query, n), err)
}

type recordedPool struct {
	recordedStatements

	pool pool
}

func (r recordedPool) begin(ctx context.Context) (transaction, error) {
	tx, err := r.pool.begin(ctx)
	return recordedTx{recordedStatements{tx, r.calls}, tx, ctx.Err}, r.calls.add("begin", err)
}

type recordedTx struct {
	recordedStatements

	tx     transaction
	ctxErr func() error
}

func (r recordedTx) value() cap.Tx { return r.tx.value() }

func (r recordedTx) commit(ctx context.Context) error { return r.calls.add("commit", r.tx.commit(ctx)) }

func (r recordedTx) rollback(ctx context.Context) error {
	if r.ctxErr() != nil { // the result depends on whether database/sql rolls back first
		return r.tx.rollback(ctx)
	}
	return r.calls.add("rollback", r.tx.rollback(ctx))
}

func query(text string, args ...any) step {
	return func(ctx context.Context, e env) error {
		_, err := e.on().number(ctx, text, args...)
		return err
	}
}

// fault is a step that fails with an error that contains want.
type fault struct {
	want string
	step step
}

func (s *site) faults() []fault {
	const sleep = "INSERT INTO items SELECT 0 FROM pg_sleep(60)"
	return []fault{
		{"23505", statement("INSERT INTO items VALUES (0), (0)")},
		{"42703", query("SELECT missing FROM items WHERE n = $1", 1)},
		{"42601", query("SELECT n FROM items WHERE n = = $1", 1)},
		{"encode", query("SELECT n FROM items WHERE n = $1", struct{}{})},
		{"22012", query("SELECT length($1::text) / 0", strings.Repeat("x", 40_000))},
		{"57014", statement("SET LOCAL statement_timeout = 100; " + sleep)},
		{"57P01", statement("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)")},
		{"57P01", s.killBetweenStatements},
		{"40P01", s.deadlock},
		{"canceled", func(ctx context.Context, e env) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			s.tap.onStatement.Store(new(func(text string) {
				if strings.HasPrefix(text, sleep) {
					cancel()
				}
			}))
			return e.on().exec(ctx, sleep)
		}},
		{"deadline", func(ctx context.Context, e env) error {
			ctx, cancel := context.WithTimeout(ctx, 0)
			defer cancel()
			return e.on().exec(ctx, sleep)
		}},
	}
}

const advisoryLocks = " FROM pg_locks WHERE locktype = 'advisory' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"

func (s *site) killBetweenStatements(ctx context.Context, e env) error {
	return errors.Join(
		e.on().exec(ctx, "SELECT pg_advisory_xact_lock(3)"),
		s.store.DB().Exec("SELECT pg_terminate_backend(pid, 60000)"+advisoryLocks+" AND objid = 3").Error,
		insertItem(0)(ctx, e))
}

// deadlock makes the program the victim, because its rival does not look for deadlocks.
func (s *site) deadlock(ctx context.Context, e env) error {
	db := s.store.DB()
	if err := e.on().exec(ctx, "SELECT pg_advisory_xact_lock(1)"); err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() {
		done <- db.Exec("SELECT set_config('deadlock_timeout', '1h', true), pg_advisory_xact_lock(2), pg_advisory_xact_lock(1)").Error
	}()
	s.Cleanup(func() { harness.Must(s.T, <-done) })
	testwait.Eventually(s.T, "the rival waits", func() bool { return harness.Int(s.T, db, "SELECT count(*)"+advisoryLocks+" AND NOT granted") > 0 })
	return e.on().exec(ctx, "SELECT pg_advisory_xact_lock(2)")
}

// faultyProgram draws a program whose first call has a fault. Consecutive seeds go through all faults: in a
// repository's transaction or not, as the first statement or not, and with the error ignored or returned.
func (s *site) faultyProgram(seed int) (program step, wantError string) {
	g := &generator{Rand: rand.New(rand.NewPCG(uint64(seed), 1)), site: s, sequential: true} //nolint:gosec // a seeded test
	faults := s.faults()
	fault := faults[seed%len(faults)]
	variant := seed / len(faults)
	if variant&1 == 0 {
		fault.step = g.transaction(0, fault.step)
	}
	before := sequence()
	if variant&2 != 0 {
		before = sequence(g.several(3, g.call)...)
	}
	ignored := variant&4 == 0
	happened := false
	once := func(ctx context.Context, e env) error {
		if happened {
			return nil
		}
		happened = true
		if err := fault.step(ctx, e); !ignored {
			return err
		}
		return nil
	}
	return sequence(before, once, g.read(), sequence(g.several(3, g.call)...)), fault.want
}

// literals matches the arguments that the simple protocol inserts into gocap's statements, which include random ids.
var literals = regexp.MustCompile(`'[^']*'`)

// observe runs a program in a handler, and returns its calls, the server's statements, the data and the failures.
func (s *site) observe(seed int) []string {
	program, wantError := s.faultyProgram(seed)
	var calls transcript
	following := sqlPool{sqlStatements: sqlStatements{s.sql}, db: s.sql}
	var attempts sync.WaitGroup
	var mu sync.Mutex
	s.handle("run", func(ctx context.Context) error {
		mu.Lock()
		defer mu.Unlock()
		attempts.Go(func() { <-ctx.Done() })
		info, _ := cap.InfoFromContext(ctx)
		err := program(ctx, env{pool: recordedPool{recordedStatements{following, &calls}, following}})
		return calls.add(fmt.Sprint("attempt ", info.Attempt), err)
	})
	data, failures := s.result()
	mu.Lock()
	defer mu.Unlock()
	attempts.Wait() // a commit is visible before its connection has read the log
	var logged []string
	for _, text := range s.tap.takeStatements(programTag) {
		if !strings.Contains(text, "current_setting('role')") { // the store asks for the role only in its first transactions
			logged = append(logged, "server: "+literals.ReplaceAllString(text, "?"))
		}
	}
	if len(logged) == 0 || !strings.Contains(strings.Join(calls, "\n"), wantError) {
		s.Errorf("seed %d: want logged statements and an error with %q, got %q and %q", seed, wantError, logged, calls)
	}
	return slices.Concat(calls, logged, data, failures)
}

// GOCAP_REPOSITORY_SEEDS changes the number of programs.
func TestPipeliningChangesNoResultErrorOrStatement(t *testing.T) {
	t.Parallel()
	modes := []string{"cache_statement", "pgx"}
	seeds := int64(22)
	if testenv.IsFull() {
		modes = append(modes, "prepared", "cache_describe", "describe_exec", "exec", "simple_protocol")
		seeds = testenv.Sized(88, seeds)
	}
	seeds = harness.EnvInt(t, "GOCAP_REPOSITORY_SEEDS", seeds)
	for _, mode := range modes {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			on := newSite(t, "tapped "+mode+" logged")
			off := newSite(t, "tapped "+mode+" logged unpipelined")
			for _, s := range []*site{on, off} {
				s.createAccounts()
				s.start()
			}
			for seed := range int(seeds) {
				if got, want := on.observe(seed), off.observe(seed); !slices.Equal(got, want) {
					t.Errorf("seed %d, with (+) and without (-) pipelining:\n%s", seed, firstDifference(got, want))
				}
			}
			if !on.tap.sentTogether("SAVEPOINT", programTag) || off.tap.sentTogether("SAVEPOINT", programTag) {
				t.Error("exactly one of the sites must pipeline")
			}
		})
	}
}

func firstDifference(got, want []string) string {
	const shown = 3
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	return fmt.Sprintf("  %q\n+ %q\n- %q", got[max(0, i-shown):i], got[i:min(len(got), i+shown)], want[i:min(len(want), i+shown)])
}
