package pgxstore_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/storage/internal/sqltest"
)

func TestHandlerWithOneStatementTakesTwoRoundTrips(t *testing.T) {
	t.Parallel()
	s := newSite(t, withoutPings, func(c *pgxpool.Config) { c.MaxConns = 1 }).warm(t)
	write := exec(`INSERT INTO x VALUES ($1)`, nil)
	must(t, s.attempt(t.Context(), write, s.accept(t))) // it prepares the statements
	success := s.accept(t)
	before := s.writes.Load()
	must(t, s.attempt(t.Context(), write, success))
	if n := s.writes.Load() - before; n != 2 {
		t.Errorf("%d round trips", n)
	}
}

// The server caches the plan while the table is small, and must not scan it when it has grown.
func TestSuccessIsRecordedThroughAnIndex(t *testing.T) {
	t.Parallel()
	s := newSite(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	for range 10 {
		sqltest.Exec(t, s.Store, `ANALYZE cap_received`)
		must(t, s.attempt(t.Context(), exec(`SELECT 1`), s.accept(t)))
	}
	var name string
	var params, generic int
	must(t, s.pool.QueryRow(t.Context(), `SELECT name, cardinality(parameter_types), generic_plans FROM pg_prepared_statements WHERE statement LIKE $1`,
		"%ownership lost%").Scan(&name, &params, &generic))
	rows, _ := s.pool.Query(t.Context(), `EXPLAIN EXECUTE `+name+`(NULL`+strings.Repeat(", NULL", params-1)+`)`, pgx.QueryExecModeSimpleProtocol)
	lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
	must(t, err)
	if plan := strings.Join(lines, "\n"); generic == 0 || !strings.Contains(plan, "cap_received_id_key") {
		t.Errorf("%d uses of a cached plan:\n%s", generic, plan)
	}
}

// queryLog is a tracer that knows no batches.
type queryLog struct{ seen func(string) }

func (l *queryLog) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if l.seen != nil {
		l.seen(data.SQL)
	}
	return ctx
}

func (*queryLog) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestTracerSeesTheFirstStatement(t *testing.T) {
	t.Parallel()
	var queries []string
	s := newSite(t, func(c *pgxpool.Config) {
		c.MaxConns, c.ConnConfig.Tracer = 1, &queryLog{func(q string) { queries = append(queries, q) }}
	})
	must(t, s.attempt(t.Context(), insert, s.accept(t)))
	if !slices.Contains(queries, `INSERT INTO x VALUES ($1)`) {
		t.Errorf("traced: %q", queries)
	}
}
