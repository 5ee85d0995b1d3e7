package pgsql

import (
	"context"
	"encoding/hex"
	"strconv"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

type builder struct {
	pgArgs

	d *postgres
	b storage.Box
}

func (d *postgres) Builder(b storage.Box) dialect.Builder { return &builder{d: d, b: b} }

func (d *postgres) Ranges(_ context.Context, _ dialect.Querier, _ storage.Box, version string) (dialect.Ranges, error) {
	return dialect.OneVersion(version), nil
}

func (d *postgres) MessageScopes(ctx context.Context, db dialect.Querier, messageID string, most int) ([]dialect.MessageScope, bool, error) {
	return dialect.ReadScopes(ctx, db, most, func(limit int) dialect.Query { return d.scopes([]byte(messageID), limit) })
}

// scopes skips through the unique index. Both lookups ask for its order, so that they use it
// whatever the table's statistics say.
func (d *postgres) scopes(messageID []byte, limit int) dialect.Query {
	const scope, previous = `version, group_name, subscriber, name`, `q.version, q.group_name, q.subscriber, q.name`
	w := &builder{d: d, b: storage.Inbox}
	next := func(after string) string {
		return `(SELECT ` + scope + ` FROM ` + w.Table() + ` WHERE (` + scope + `) > (` + after + `) ORDER BY ` + scope + ` LIMIT 1)`
	}
	wanted := `(` + previous + `, ` + w.Add(messageID, "bytea") + `)`
	has := `(SELECT (` + scope + `, message_id) = ` + wanted + ` FROM ` + w.Table() + ` WHERE (` + scope + `, message_id) >= ` + wanted +
		` ORDER BY ` + scope + `, message_id LIMIT 1)`
	return w.Query(`WITH RECURSIVE q AS (` + next(`'', '', '', ''`) + ` UNION ALL SELECT n.* FROM q, LATERAL ` + next(previous) + ` AS n)` +
		` SELECT ` + scope + `, ` + has + ` IS TRUE FROM q LIMIT ` + strconv.Itoa(limit))
}

func (w *builder) Add(v any, typ string) string {
	if m, ok := v.(dialect.MessageBytes); ok {
		v = []byte(m)
	}
	return w.add(v, typ)
}

func (w *builder) Table() string { return w.d.table(w.b) }

func (w *builder) InstanceTable() string { return w.d.Tables().Instances }

func (w *builder) Micros(moment string) string { return pgMicros(moment) }

func (w *builder) Until(moment string) string {
	return pgMicros(`(` + moment + ` - ` + pgClock + `)`)
}

// JoinRow implements dialect.RowJoiner.
func (w *builder) JoinRow(seq string) string {
	return ` LEFT JOIN LATERAL (SELECT * FROM ` + w.Table() + ` WHERE seq = ` + seq + ` LIMIT 1) AS r ON true`
}

func (w *builder) ID() string { return `uuid_send(r.id)` }

func (w *builder) Text(column string) string { return column }

func (w *builder) Bytes(constant string) string {
	return `decode('` + hex.EncodeToString([]byte(constant)) + `', 'hex')`
}

func (w *builder) Size() string { return `octet_length(r.headers) + octet_length(r.body)` }

func (w *builder) Query(text string) dialect.Query { return w.d.replanned(text, w.pgArgs) }

// Now is one moment for all rows of a statement, so that they keep their order.
func (w *builder) Now() string { return pgNow }

func (w *builder) Timestamp(micros string) string {
	return `('epoch'::timestamptz + ` + pgSpan(micros) + `)`
}

func (w *builder) IDIn(ids []storage.ID) string {
	return w.d.idIn(&w.pgArgs, ids)
}

func (w *builder) HasPrefix(column, prefix string) string {
	return `starts_with(` + column + `, ` + w.Add(prefix, "text") + `)`
}

func (w *builder) From(dialect.Index) string { return w.Table() }

func (w *builder) IndexScan(ix dialect.Index, in dialect.Ranges) (where, order string) {
	return dialect.PartialIndexScan(w, w.b, ix, in)
}

// FirstRows hides the limit from the planner, which then assumes a tenth of the rows and reads
// the index in order. If it expected fewer rows than the limit, it would choose a bitmap scan of
// all that there really are. The outer limit keeps the estimated cost too low for JIT compilation.
func (w *builder) FirstRows(ordered string, n int) string {
	limit := w.Add(n, "bigint")
	return `SELECT * FROM (` + ordered + ` LIMIT (SELECT ` + limit + `)) AS f LIMIT ` + limit
}

func (w *builder) Change(ctx context.Context, tx dialect.Conn, set string, _ []storage.ID, where string, done dialect.IDSet) error {
	return w.Query(dialect.UpdateOrDelete(w.Table(), set, where)+` RETURNING uuid_send(id)`).IDs(ctx, tx, done)
}

func (w *builder) IDBytes() string { return `uuid_send(id)` }

func (w *builder) AssignHeaders(headers []byte) string {
	return `headers = ` + w.Add(headers, "bytea")
}

func (w *builder) HeadersContain(part []byte) string {
	return `position(` + w.Add(part, "bytea") + ` IN headers) > 0`
}

func (w *builder) BodyContains(part []byte) string {
	return `position(` + w.Add(part, "bytea") + ` IN substring(body FOR ` + strconv.Itoa(storage.SearchedBodyBytes) + `)) > 0`
}

func (w *builder) BodyMayHaveWord(word string) string {
	has := func(column string) string {
		return `strpos(lower(encode(` + column + `, 'escape') COLLATE "C"), ` + w.Add(word, "text") + `) > 0`
	}
	return `octet_length(body) > ` + strconv.Itoa(storage.SearchedBodyBytes) + ` OR ` + has(`body`) + ` OR ` + has(`headers`)
}

func (w *builder) ErrorContains(part string) string {
	return `strpos(lower(last_error COLLATE "C"), lower(` + w.Add(part, "text") + ` COLLATE "C")) > 0`
}

func (w *builder) MetadataTable() string { return w.d.Tables().Metadata }

func (w *builder) MetadataUpsert() string { return dialect.MetadataUpsert }

func (w *builder) InsertIfAbsent(into string) string {
	return `INSERT ` + into + ` ON CONFLICT DO NOTHING`
}

func (w *builder) IndexedKey() string { return `ordering_key` }
