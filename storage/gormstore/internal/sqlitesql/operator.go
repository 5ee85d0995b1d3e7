package sqlitesql

import (
	"context"
	"encoding/hex"
	"strconv"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// builder makes numbered parameters, so that their place does not matter.
type builder struct {
	d    *sqlite
	b    storage.Box
	args []any
}

func (d *sqlite) Builder(b storage.Box) dialect.Builder { return &builder{d: d, b: b} }

func (d *sqlite) Ranges(_ context.Context, _ dialect.Querier, _ storage.Box, version string) (dialect.Ranges, error) {
	return dialect.OneVersion(version), nil
}

func (d *sqlite) MessageScopes(ctx context.Context, db dialect.Querier, messageID string, most int) ([]dialect.MessageScope, bool, error) {
	return dialect.ReadScopes(ctx, db, most, func(limit int) dialect.Query { return d.scopes(messageID, limit) })
}

// scopes skips through the unique index. SQLite begins a search for a greater row value at the equal entries, and reads
// them all. So the value ends in a blob, which sorts after every message id. Without the plus signs, which
// remove the columns' affinity, the search would use only the version.
func (d *sqlite) scopes(messageID string, limit int) dialect.Query {
	const scope, previous = `version, group_name, subscriber, name`, `+p.version, +p.group_name, +p.subscriber, +p.name`
	w := &builder{d: d, b: storage.Inbox}
	next := func(after string) string {
		return `(SELECT seq FROM ` + w.Table() + ` WHERE (` + scope + `, message_id) > (` + after + `, x'00') ORDER BY ` + scope + `, message_id LIMIT 1)`
	}
	rows := ` FROM q CROSS JOIN ` + w.Table() + ` AS p ON p.seq = q.k`
	names := w.Text(`p.version`) + `, ` + w.Text(`p.group_name`) + `, ` + w.Text(`p.subscriber`) + `, ` + w.Text(`p.name`)
	has := `EXISTS (SELECT 1 FROM ` + w.Table() + ` WHERE (` + scope + `, message_id) = (` + previous + `, ` + w.Add(messageID, "text") + `))`
	return w.Query(`WITH RECURSIVE q(k) AS (SELECT ` + next(`'', '', '', ''`) + ` UNION ALL SELECT ` + next(previous) + rows +
		` LIMIT ` + strconv.Itoa(limit) + `) SELECT ` + names + `, ` + has + rows)
}

func (w *builder) Add(v any, _ string) string {
	if m, ok := v.(dialect.MessageBytes); ok {
		v = string(m)
	}
	w.args = append(w.args, v)
	return `?` + strconv.Itoa(len(w.args))
}

func (w *builder) Table() string { return w.d.table(w.b) }

func (w *builder) InstanceTable() string { return w.d.instances }

func (w *builder) Now() string { return sqliteNow }

func (w *builder) Timestamp(micros string) string { return micros }

func (w *builder) Micros(moment string) string { return moment }

func (w *builder) Until(moment string) string { return `(` + moment + ` - ` + sqliteNow + `)` }

func (w *builder) ID() string { return `r.id` }

func (w *builder) Text(column string) string { return `CAST(` + column + ` AS BLOB)` }

func (w *builder) Bytes(constant string) string {
	return `x'` + hex.EncodeToString([]byte(constant)) + `'`
}

func (w *builder) Size() string { return `length(r.headers) + length(r.body)` }

func (w *builder) Query(text string) dialect.Query { return dialect.Query{Text: text, Args: w.args} }

func (w *builder) IDIn(ids []storage.ID) string {
	text := `id IN (`
	for i, id := range ids {
		if i > 0 {
			text += `,`
		}
		text += w.Add(id[:], "bytea")
	}
	return text + `)`
}

// HasPrefix: of texts, substr would count characters.
func (w *builder) HasPrefix(column, prefix string) string {
	return `substr(CAST(` + column + ` AS BLOB), 1, ` + w.Add(len(prefix), "bigint") + `) = ` + w.Add([]byte(prefix), "bytea")
}

func (w *builder) FirstRows(ordered string, n int) string {
	return ordered + ` LIMIT ` + w.Add(n, "bigint")
}

func (w *builder) From(dialect.Index) string { return w.Table() }

func (w *builder) IndexScan(ix dialect.Index, in dialect.Ranges) (where, order string) {
	where, order = dialect.PartialIndexScan(w, w.b, ix, in)
	if ix == dialect.ByDelayed || ix == dialect.ByFailed {
		where = `status IN (1, 3) AND ` + where // SQLite needs the index's condition literally
	}
	return where, order
}

func (w *builder) Change(ctx context.Context, tx dialect.Conn, set string, _ []storage.ID, where string, done dialect.IDSet) error {
	return w.Query(dialect.UpdateOrDelete(w.Table(), set, where)+` RETURNING id`).IDs(ctx, tx, done)
}

func (w *builder) IDBytes() string { return `id` }

func (w *builder) AssignHeaders(headers []byte) string {
	return `headers = ` + w.Add(headers, "bytea")
}

func (w *builder) HeadersContain(part []byte) string {
	return `instr(headers, ` + w.Add(part, "bytea") + `) > 0`
}

func (w *builder) BodyContains(part []byte) string {
	return `instr(substr(body, 1, ` + strconv.Itoa(storage.SearchedBodyBytes) + `), ` + w.Add(part, "bytea") + `) > 0`
}

func (w *builder) BodyMayHaveWord(word string) string {
	has := func(column string) string {
		return `instr(CAST(lower(` + column + `) AS BLOB), ` + w.Add([]byte(word), "bytea") + `) > 0`
	}
	return `length(body) > ` + strconv.Itoa(storage.SearchedBodyBytes) + ` OR ` + has(`body`) + ` OR ` + has(`headers`)
}

func (w *builder) ErrorContains(part string) string {
	return `instr(lower(last_error), lower(` + w.Add(part, "text") + `)) > 0`
}

func (w *builder) MetadataTable() string { return w.d.Expand(`"{prefix}bus_metadata"`) }

func (w *builder) MetadataUpsert() string { return dialect.MetadataUpsert }

func (w *builder) InsertIfAbsent(into string) string {
	return `INSERT ` + into + ` ON CONFLICT DO NOTHING`
}

func (w *builder) IndexedKey() string { return `ordering_key` }
