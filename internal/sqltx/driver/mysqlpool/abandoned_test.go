package mysqlpool

import (
	"context"
	"database/sql/driver"
	"slices"
	"testing"
	"testing/synctest"
)

// processList is a server whose session 7 shows one of the statements at each query, and then stays at the last.
type processList struct {
	driverConn

	statements []string
	executed   []string
}

func (p *processList) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	row := sessionRow{p.statements[0]}
	if len(p.statements) > 1 {
		p.statements = p.statements[1:]
	}
	return row, nil
}

func (p *processList) ExecContext(_ context.Context, query string, _ []driver.NamedValue) (driver.Result, error) {
	p.executed = append(p.executed, query)
	return driver.ResultNoRows, nil
}

type sessionRow struct{ statement string }

func (sessionRow) Columns() []string { return []string{"id", "peers", "info"} }

func (sessionRow) Close() error { return nil }

func (r sessionRow) Next(values []driver.Value) error {
	copy(values, []driver.Value{"7", "app", r.statement})
	return nil
}

func TestASessionIsKilledOnlyOnceItShowsTheAbandonedStatement(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ statements, want []string }{
		"at once":           {[]string{"UPDATE stock"}, []string{"KILL 7"}},
		"late":              {[]string{"", "", "UPDATE stock"}, []string{"KILL 7"}},
		"never":             {[]string{""}, nil},
		"another statement": {[]string{"", "SELECT 1", "UPDATE stock"}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &processList{statements: c.statements}
			err := kill(t.Context(), server, abandoned{id: 7, peers: "app", statement: "UPDATE stock"})
			if err != nil || !slices.Equal(server.executed, c.want) {
				t.Errorf("%s: got %q and the error %v, want %q", name, server.executed, err, c.want)
			}
		})
	}
}
