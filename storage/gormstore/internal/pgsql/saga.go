package pgsql

import (
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *postgres) Sagas() dialect.SagaSyntax {
	return dialect.SagaSyntax{
		Table: d.Tables().Sagas, PreferIndex: preferIndex(`length(name)`),
		Create:     func() string { return d.Expand(dialect.SagaSchema(`{schema}"{prefix}sagas"`, "bytea", "timestamptz")) },
		OnConflict: ` ON CONFLICT (name, id) DO NOTHING`, ForUpdate: ` FOR UPDATE`, Guard: d.durably,
		ByKey: func(b dialect.Builder, text string) dialect.Query { return d.cached(text, b.(*builder).pgArgs) },
	}
}

var _ dialect.SagaBatcher = (*postgres)(nil)

// LockSagas locks in the order of the ids, so that two calls cannot deadlock. LATERAL keeps this
// an index lookup in a plan cached while the table was small.
func (d *postgres) LockSagas(name string, ids []string, _ bool) dialect.Query {
	var a pgArgs
	text := `SELECT found.* FROM ` + a.names(slices.Sorted(slices.Values(ids))) + ` CROSS JOIN LATERAL (SELECT id, content FROM ` + d.Tables().Sagas +
		` AS s WHERE s.name = ` + a.add([]byte(name), "bytea") + ` AND s.id = n.name` + preferIndex(`length(s.name)`) + ` FOR UPDATE) AS found`
	return d.cached(text, a)
}

// UpdateSagas never inserts, because the rows are locked. Unlike a join, ON CONFLICT always uses the index.
func (d *postgres) UpdateSagas(records []storage.SagaRecord) dialect.Query {
	type row = storage.SagaRecord
	c := columnArgs[row]{rows: records}
	numbers := func(name string, of func(row) int64) string {
		return c.array(name, pgNumbers(valuesOf(records, of)), "bigint")
	}
	values := []string{
		c.bytes("name", func(r row) []byte { return []byte(r.Name) }),
		c.bytes("id", func(r row) []byte { return []byte(r.ID) }),
		`nullif(` + c.bytes("status", func(r row) []byte { return []byte(r.Status) }) + `, ''::bytea)`,
		`nullif(` + numbers("due", func(r row) int64 { return r.Due.UnixMicro() }) + `, ` + c.add(time.Time{}.UnixMicro(), "bigint") + `)`,
		pgClock + ` + ` + pgSpan(`nullif(`+numbers("keep", func(r row) int64 { return dialect.MicrosUp(r.Keep) })+`, 0)`),
		d.durably(c.bytes("content", func(r row) []byte { return r.Content })),
	}
	text := `INSERT INTO ` + d.Tables().Sagas + ` (name, id, status, due_micros, expires_at, content) SELECT ` + strings.Join(values, `, `) + c.from() +
		` ON CONFLICT (name, id) DO UPDATE SET status = excluded.status, due_micros = excluded.due_micros, expires_at = excluded.expires_at, content = excluded.content`
	return d.cached(text, c.pgArgs)
}
