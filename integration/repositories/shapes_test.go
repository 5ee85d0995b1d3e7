package repositories

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

// managedPool is a transaction manager that calls Begin in a helper goroutine.
type managedPool struct{ pool }

func (p managedPool) begin(ctx context.Context) (tx transaction, err error) {
	err = together(1, func(int) (err error) {
		tx, err = p.pool.begin(ctx)
		return err
	})
	return tx, err
}

func managed(s step) step {
	return func(ctx context.Context, e env) error { return s(ctx, env{managedPool{e.pool}, e.tx}) }
}

func onPool(s step) step {
	return func(ctx context.Context, e env) error { return s(ctx, env{pool: e.pool}) }
}

// inChild runs a step on the pool in a new goroutine, and waits for it.
func inChild(s step) step { return goroutines([]step{onPool(s)}, sequence()) }

// inWorker is inChild for a goroutine that the caller has not started, as in a worker pool or a nested errgroup.
func inWorker(s step) step { return inChild(inChild(s)) }

// lookUp reads a table to which no program writes.
func lookUp(ctx context.Context, e env) error {
	_, err := e.on().number(ctx, "SELECT count(*) FROM prices")
	return err
}

func insertItem(n int) step { return statement("INSERT INTO items VALUES (%d)", n) }

// insertInBulk inserts the items 11 to 13, with a batch and COPY if the transaction is one of pgx.
func insertInBulk(ctx context.Context, e env) error {
	tx, native := e.tx.value().(pgx.Tx)
	if !native {
		return e.tx.exec(ctx, "INSERT INTO items VALUES (11), (12), (13)")
	}
	var batch pgx.Batch
	batch.Queue("INSERT INTO items VALUES (11)")
	batch.Queue("INSERT INTO items VALUES (12)")
	_, err := tx.CopyFrom(ctx, pgx.Identifier{"items"}, []string{"n"}, pgx.CopyFromRows([][]any{{13}}))
	return errors.Join(err, tx.SendBatch(ctx, &batch).Close())
}

// overlappingInserts has two transactions that are both open and idle between their inserts.
func (g *generator) overlappingInserts(ctx context.Context, e env) error {
	inserted := [2]chan struct{}{make(chan struct{}), make(chan struct{})}
	return together(2, func(n int) error {
		return g.transaction(0, func(ctx context.Context, e env) error {
			err := insertItem(n)(ctx, e)
			close(inserted[n-1])
			<-inserted[2-n]
			return errors.Join(err, insertItem(n+2)(ctx, e))
		})(ctx, e)
	})
}

// expectSameData compares a program's data in a handler with that on the plain pool.
func (s *site) expectSameData(name string, program step, following, plain pool) {
	s.Helper()
	if err := program(cap.ContextWithTx(s.Context(), cap.NoTx), env{pool: plain}); err != nil {
		s.Fatalf("%s on the plain pool: %v", name, err)
	}
	want, _ := s.result()
	s.handle("run", failingOnce(func(ctx context.Context) error { return program(ctx, env{pool: following}) }))
	if got, failures := s.result(); len(failures) > 0 || !slices.Equal(got, want) {
		s.Errorf("%s: balances and items %v, want %v; failures: %q", name, got, want, failures)
	}
}

const longWait = "a statement has waited for the open transaction"

func TestUnrelatedGoroutinesHaveNoLongWait(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, plain pool) {
		s.createAccounts()
		s.start()
		g := &generator{site: s}
		save := statement("UPDATE accounts SET cents = cents + 1 WHERE id = 1")
		publish := func(ctx context.Context, _ env) error { return s.bus.Publish(ctx, nil, "insert", 1) }
		var copying []step
		for n := range 20 {
			copying = append(copying, inWorker(lookUp), insertItem(n))
		}
		programs := map[string]step{
			"lookup in a worker":  g.transaction(0, sequence(g.read(), save, inWorker(lookUp), save)),
			"reader feeds writer": inChild(g.transaction(0, sequence(copying...))),
		}
		if !s.is("sqlite") { // its plain pool has one writer
			programs["manager"] = managed(g.transaction(0, sequence(save, publish, save)))
			programs["manager publishes last"] = managed(g.transaction(0, sequence(save, publish)))
			programs["insert after a batch"] = g.transaction(0, sequence(insertInBulk, inChild(insertItem(1)), insertItem(2)))
		}
		for name, program := range programs {
			s.expectSameData(name, program, following, plain)
			if strings.Contains(s.log.String(), longWait) {
				s.Fatalf("%s: %s", name, s.log.String())
			}
		}
	})
}

func TestInsertsSucceedAfterTheLongWait(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachPool(t, func(s *site, following, plain pool) {
		s.createAccounts()
		s.start()
		g := &generator{site: s}
		s.expectSameData("nested errgroup", g.transaction(0, sequence(insertItem(1), inWorker(insertItem(2)), insertItem(3))), following, plain)
		s.expectSameData("two slow transactions", g.overlappingInserts, following, plain)
		if log := s.log.String(); !strings.Contains(log, longWait) || !strings.Contains(log, "shapes_test.go") {
			s.Errorf("the log does not name the wait and its caller: %q", log)
		}
	}, "postgres", "mariadb")
}

// The parent overwrites the row that it has inserted, so the child's 10 must not be added in between.
func TestUpsertOfAnInsertedRowIsNotLost(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachPool(t, func(s *site, following, _ pool) {
		s.createAccounts()
		s.start()
		conflict := "ON CONFLICT (id) DO UPDATE SET"
		if s.is("mysql") {
			conflict = "ON DUPLICATE KEY UPDATE"
		}
		upsert := fmt.Sprintf("INSERT INTO accounts VALUES (3, 10) %s cents = accounts.cents + 10", conflict)
		program := (&generator{site: s}).transaction(0, sequence(statement("INSERT INTO accounts VALUES (3, 0)"),
			inChild(statement("%s", upsert)), statement("UPDATE accounts SET cents = 100 WHERE id = 3")))
		s.fails("upsert", "could lose an update", func(ctx context.Context) error { return program(ctx, env{pool: following}) })
	}, "postgres", "mariadb")
}
