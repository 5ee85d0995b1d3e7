package postgres_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// An application's pool prepares every statement, and the server may keep a plan from its sixth call on.
func TestPreparedStatementsKeepToIndexesAfterEmptyTablesHaveGrown(t *testing.T) {
	t.Parallel()
	dsn := newDatabase(t)
	rec := &recorder{}
	s := onPool(t, dsn, gormstore.Config{}, rec.trace)
	must(t, s.Migrate(t.Context()))
	rec.taken()
	sqltest.Exercise(t, s)
	statements := map[string]statement{}
	for _, q := range rec.taken() {
		if strings.Contains(q.text, "$1") {
			statements[q.text] = q
		}
	}
	if len(statements) < 22 {
		t.Fatalf("only %d statements were seen", len(statements))
	}
	sqltest.Exec(t, s, `ALTER TABLE cap_published SET (autovacuum_enabled = false)`, `ALTER TABLE cap_received SET (autovacuum_enabled = false)`,
		`TRUNCATE cap_published, cap_received`, `VACUUM ANALYZE cap_published, cap_received`)
	conn, err := pgx.Connect(t.Context(), dsn)
	must(t, err)
	t.Cleanup(func() { must(t, conn.Close(context.WithoutCancel(t.Context()))) })
	for _, q := range statements {
		for range 6 {
			preparedPlanOf(t, conn, q)
		}
	}
	addHistory(t, s, retained)
	for _, q := range statements {
		if plan := preparedPlanOf(t, conn, q); scans.MatchString(plan) || sorts.MatchString(plan) {
			t.Errorf("plan of %s:\n%s", q.text, plan)
		}
	}
}

// preparedPlanOf counts as a call of the prepared statement.
func preparedPlanOf(t *testing.T, conn *pgx.Conn, q statement) string {
	t.Helper()
	prepared, err := conn.Prepare(t.Context(), q.text, q.text)
	must(t, err)
	params := make([]string, len(prepared.ParamOIDs))
	for i := range params {
		params[i] = fmt.Sprint("$", i+1)
	}
	rows, err := conn.Query(t.Context(), "EXPLAIN EXECUTE "+prepared.Name+"("+strings.Join(params, ", ")+")",
		append([]any{pgx.QueryExecModeSimpleProtocol}, q.args...)...)
	must(t, err)
	plan, err := pgx.CollectRows(rows, pgx.RowTo[string])
	must(t, err)
	return strings.Join(plan, "\n")
}
