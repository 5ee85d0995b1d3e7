package pgsql

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// InsertOutbox runs in the application's transaction, and so in its driver's query
// mode.
func (d *postgres) InsertOutbox(recs []*storage.Record, later ...*storage.Record) dialect.Query {
	q, given := d.insertOne(recs[0]), append(dialect.GivenIDs(recs), dialect.GivenIDs(later)...)
	if len(recs)+len(later) > 1 {
		q = d.insertMany(recs)
		if len(given) > 0 {
			a := pgArgs{q.Args}
			// LATERAL keeps this an index lookup in a plan cached while the table was empty.
			q.Text += ` AND NOT EXISTS (SELECT FROM unnest(` + a.add(pgIDs(given), "uuid[]") + `) AS g(id) CROSS JOIN LATERAL` +
				` (SELECT FROM ` + d.published + ` AS p WHERE p.id = g.id LIMIT 1) AS found)`
			q.Args = a.args
		}
	}
	if len(given) > 0 {
		q.Text += ` ON CONFLICT (id) DO NOTHING`
	}
	return q
}

// DeleteAppended spares a duplicate that another transaction has committed: a
// visible row whose transaction is still in progress can only be ours. The 32 bits
// of xmin are widened to the nearest 64-bit id. That is only right for recent rows,
// so CASE keeps the planner from evaluating it for others.
func (d *postgres) DeleteAppended(ids []storage.ID) dialect.Query {
	const (
		current = `pg_current_xact_id()::text::bigint`
		creator = `(` + current + ` + (xmin::text::bigint - ` + current + `)::bit(32)::int)::text::xid8`
	)
	return dialect.SQL(`DELETE FROM `+d.published+` WHERE id = ANY($1::uuid[])`+
		` AND CASE WHEN id = ANY($1::uuid[]) THEN pg_xact_status(`+creator+`) = 'in progress' END`, pgIDs(ids))
}

// insertOne is cheaper than insertMany with one row.
func (d *postgres) insertOne(r *storage.Record) dialect.Query {
	var a pgArgs
	columns, values := `id, version, name, owner, headers, body`, a.add(r.ID.String(), "uuid")+`, `+a.add(r.Version, "text")+`, `+
		a.add(r.Topic, "text")+`, `+a.add(dialect.NullableOwner(r.Owner), "bigint")+`, `+a.add(dialect.NotNull(r.Headers), "bytea")+`, `+a.add(dialect.NotNull(r.Body), "bytea")
	if r.Key != "" {
		columns, values = columns+`, ordering_key`, values+`, `+a.add(dialect.NullableKey(r.Key), "bytea")
	}
	start := `0, ` + pgClock
	switch status, due, wait := dialect.InitialState(r); {
	case due != nil:
		start = `1, 'epoch'::timestamptz + ` + pgSpan(a.add(due, "bigint"))
	case status == storage.Delayed:
		start = `1, ` + pgClock + ` + ` + pgSpan(a.add(wait, "bigint"))
	}
	return dialect.Query{Text: `INSERT INTO ` + d.published + ` (` + columns + `, status, due_at, added_at, updated_at) VALUES (` +
		values + `, ` + start + `, ` + pgClock + `, ` + pgClock + `)`, Args: a.args}
}

// insertMany pads the rows to a power of two and binds common values once. Drivers
// prepare each distinct statement, which costs the server kilobytes per row. Not every
// driver or wrapper can send arrays.
func (d *postgres) insertMany(recs []*storage.Record) dialect.Query {
	type value = func(r *storage.Record) any
	var a pgArgs
	var names, types []string
	var listed []value
	list := func(name, typ string, of value) string {
		names, types, listed = append(names, name), append(types, typ), append(listed, of)
		return name
	}
	same := func(name, typ string, of value) string {
		first := of(recs[0])
		if slices.ContainsFunc(recs, func(r *storage.Record) bool { return of(r) != first }) {
			return list(name, typ, of)
		}
		return a.add(first, typ)
	}
	due := same("due", "bigint", func(r *storage.Record) any { _, due, _ := dialect.InitialState(r); return due })
	wait := same("wait", "bigint", func(r *storage.Record) any { _, _, wait := dialect.InitialState(r); return wait })
	columns, values := `id, version, name, owner, headers, body, status, due_at, added_at, updated_at`, []string{
		list("id", "uuid", func(r *storage.Record) any { return r.ID.String() }),
		same("version", "text", func(r *storage.Record) any { return r.Version }),
		same("name", "text", func(r *storage.Record) any { return r.Topic }),
		same("owner", "bigint", func(r *storage.Record) any { return dialect.NullableOwner(r.Owner) }),
		list("headers", "bytea", func(r *storage.Record) any { return dialect.NotNull(r.Headers) }),
		list("body", "bytea", func(r *storage.Record) any { return dialect.NotNull(r.Body) }),
		same("status", "smallint", func(r *storage.Record) any { status, _, _ := dialect.InitialState(r); return int64(status) }),
		`coalesce('epoch'::timestamptz + ` + pgSpan(due) + `, ` + pgClock + ` + ` + pgSpan(wait) + `)`, pgClock, pgClock,
	}
	if dialect.HasKeys(recs) {
		columns, values = columns+`, ordering_key`, append(values, list("okey", "bytea", func(r *storage.Record) any { return dialect.NullableKey(r.Key) }))
	}
	rows := make([]string, dialect.Padded(len(recs), dialect.MaxRows))
	for i := range rows {
		row := make([]string, len(listed))
		for j, of := range listed {
			var v any
			if i < len(recs) {
				v = of(recs[i])
			}
			row[j] = a.add(v, types[j])
		}
		rows[i] = `(` + strings.Join(row, `, `) + `)`
	}
	return dialect.Query{Text: `INSERT INTO ` + d.published + ` (` + columns + `) SELECT ` + strings.Join(values, `, `) +
		` FROM (VALUES ` + strings.Join(rows, `, `) + `) AS r(` + strings.Join(names, `, `) + `) WHERE id IS NOT NULL`, Args: a.args}
}

// InsertInbox binds one array per column, or one value if all rows share it. A
// parameter per value would cost more than the insert.
func (d *postgres) InsertInbox(ctx context.Context, tx dialect.Conn, rows []dialect.InboxRow, inserted dialect.IDSet) error {
	var a pgArgs
	var names, lists []string
	list := func(name, array, typ string) string {
		names, lists = append(names, name), append(lists, a.add(array, typ+"[]"))
		return name
	}
	ids := make([]storage.ID, len(rows))
	for i, r := range rows {
		ids[i] = r.ID
	}
	keep, key := column(&a, list, rows, "keep", "bigint", func(r dialect.InboxRow) int64 { return r.Keep }), `NULL::bytea`
	if slices.ContainsFunc(rows, func(r dialect.InboxRow) bool { return r.Key != "" }) {
		key = `nullif(` + bytesColumn(&a, list, rows, "okey", func(r dialect.InboxRow) []byte { return []byte(r.Key) }) + `, ''::bytea)`
	}
	values := []string{
		list("id", pgIDs(ids), "uuid"),
		column(&a, list, rows, "ver", "text", func(r dialect.InboxRow) string { return r.RowVersion }),
		column(&a, list, rows, "grp", "text", func(r dialect.InboxRow) string { return r.Group }),
		column(&a, list, rows, "sub", "text", func(r dialect.InboxRow) string { return r.Subscriber }),
		column(&a, list, rows, "topic", "text", func(r dialect.InboxRow) string { return pgText(r.Topic) }),
		bytesColumn(&a, list, rows, "mid", func(r dialect.InboxRow) []byte { return []byte(r.ShortID) }),
		`nullif(` + column(&a, list, rows, "owner", "bigint", func(r dialect.InboxRow) int64 { return r.RowOwner }) + `, 0)`,
		bytesColumn(&a, list, rows, "headers", func(r dialect.InboxRow) []byte { return r.Headers }),
		bytesColumn(&a, list, rows, "body", func(r dialect.InboxRow) []byte { return r.Body }),
		column(&a, list, rows, "status", "bigint", func(r dialect.InboxRow) int64 { return int64(r.RowStatus) }),
		column(&a, list, rows, "fault", "text", func(r dialect.InboxRow) string { return r.RowError }),
		`CASE WHEN ` + column(&a, list, rows, "due", "boolean", func(r dialect.InboxRow) bool { return r.Due }) + ` THEN ` + pgClock + ` END`,
		`CASE WHEN ` + keep + ` >= 0 THEN ` + pgClock + ` + ` + pgSpan(keep) + ` END`,
		pgClock, pgClock, key,
	}
	return d.cached(pgChanged(`INSERT INTO `+d.received+` (id, version, group_name, subscriber, name, message_id, owner, headers, body,`+
		` status, last_error, due_at, expires_at, added_at, updated_at, ordering_key) SELECT `+strings.Join(values, ", ")+
		` FROM unnest(`+strings.Join(lists, ", ")+`) AS r(`+strings.Join(names, ", ")+`)`+
		` ON CONFLICT (version, group_name, subscriber, name, message_id) DO NOTHING RETURNING id`), a).PackedIDs(ctx, tx, inserted)
}

// column binds a value that all rows share, or otherwise an array.
func column[T string | int64 | bool](a *pgArgs, list func(name, array, typ string) string, rows []dialect.InboxRow, name, typ string, of func(dialect.InboxRow) T) string {
	all := make([]T, len(rows))
	same := true
	for i, r := range rows {
		all[i] = of(r)
		same = same && all[i] == all[0]
	}
	if same {
		return a.add(all[0], typ)
	}
	return list(name, pgArray(all), typ)
}

// bytesColumn sends the values of all rows as one bytea, which the server slices.
// Only pgx can send a bytea[] in binary, and its text form is twice as large.
func bytesColumn(a *pgArgs, list func(name, array, typ string) string, rows []dialect.InboxRow, name string, of func(dialect.InboxRow) []byte) string {
	if len(rows) == 1 {
		return a.add(dialect.NotNull(of(rows[0])), "bytea")
	}
	values, starts, lengths := make([][]byte, len(rows)), make([]int64, len(rows)), make([]int64, len(rows))
	next := int64(1)
	for i, r := range rows {
		values[i] = of(r)
		starts[i], lengths[i] = next, int64(len(values[i]))
		next += lengths[i]
	}
	return `substr(` + a.add(dialect.NotNull(bytes.Join(values, nil)), "bytea") + `, ` +
		list(name+"_start", pgNumbers(starts), "int") + `, ` + list(name+"_length", pgNumbers(lengths), "int") + `)`
}

// pgChanged aggregates the returned ids into one value, which is cheaper than a row
// for each.
func pgChanged(change string) string {
	return `WITH changed AS (` + change + `) SELECT string_agg(uuid_send(id), ''::bytea) FROM changed`
}

// pgText makes a received topic valid text that fits an index entry. A long one keeps
// its prefix and gets a hash.
func pgText(s string) string {
	const most = 255
	if clean := storage.CleanError(s); len(clean) <= most {
		return clean
	}
	sum := sha256.Sum256([]byte(s))
	tail := " sha256:" + hex.EncodeToString(sum[:])
	cut := most - len(tail)
	return strings.ToValidUTF8(storage.CleanError(s)[:cut], "") + tail
}

func (d *postgres) RemoveUnmatched(version string, id storage.ID) dialect.Query {
	var a pgArgs
	return d.replanned(`DELETE FROM `+d.received+` WHERE id = `+a.add(id.String(), "uuid")+` AND version = `+a.add(version, "text")+
		` AND subscriber = '' AND expires_at IS NULL`, a)
}

func (d *postgres) Take(ctx context.Context, tx dialect.Conn, r *dialect.Reader, t dialect.Takeover) error {
	var a pgArgs
	keys := a.add(pgNumbers(t.Seqs), "bigint[]")
	where := `seq = k.v AND owner `
	if t.From == 0 {
		where += `IS NULL`
	} else {
		where += `= ` + a.add(t.From, "bigint")
	}
	if t.MustBeDue {
		where += ` AND due_at <= ` + pgNow
	} else {
		where += ` AND due_at IS NOT NULL`
	}
	table := d.table(t.Box)
	// LATERAL keeps this an index lookup in a plan cached while the table was empty.
	return fetching(d.replanned(`WITH free AS MATERIALIZED (SELECT r.seq AS key FROM unnest(`+keys+`) AS k(v) CROSS JOIN LATERAL (SELECT seq FROM `+
		table+` WHERE `+where+` LIMIT 1 FOR UPDATE SKIP LOCKED) AS r)`+` UPDATE `+table+` SET owner = `+a.add(t.To, "bigint")+`, updated_at = `+pgClock+
		`, takeovers = CASE WHEN takeovers = 0 AND `+a.add(t.Died, "boolean")+` THEN 1 ELSE takeovers END`+
		` WHERE seq = ANY(ARRAY(SELECT key FROM free)) RETURNING `+pgColumns(t.Box), a)).Into(ctx, tx, r)
}

func (d *postgres) Claim(ctx context.Context, tx dialect.Conn, r *dialect.Reader, b storage.Box, number int64, ids []storage.ID) error {
	var a pgArgs
	return fetching(d.replanned(`UPDATE `+d.table(b)+` SET updated_at = `+pgClock+`, status = CASE status WHEN 1 THEN 0 ELSE status END`+
		`, takeovers = CASE WHEN takeovers > 0 THEN takeovers + 1 ELSE 0 END WHERE `+d.idIn(&a, ids)+
		` AND owner = `+a.add(number, "bigint")+` AND CASE status WHEN 1 THEN due_at <= `+pgNow+
		` ELSE takeovers > 0 AND due_at IS NOT NULL END RETURNING `+pgColumns(b), a)).Into(ctx, tx, r)
}

func (d *postgres) Succeed(ctx context.Context, tx dialect.Conn, s dialect.Completion, ids []storage.ID, keep int64) error {
	var a pgArgs
	return d.outcomeQuery(s, pgChanged(`UPDATE `+d.table(s.Box)+` SET status = 2, takeovers = 0, due_at = NULL, owner = NULL, updated_at = `+pgClock+
		`, expires_at = `+pgClock+` + `+pgSpan(a.add(keep, "bigint"))+` WHERE `+d.idAmong(&a, ids)+
		` AND owner = `+a.add(s.Owner, "bigint")+` AND expires_at IS NULL RETURNING id`), a).PackedIDs(ctx, tx, s.Done)
}

func (d *postgres) Remove(ctx context.Context, tx dialect.Conn, s dialect.Completion, ids []storage.ID) error {
	var a pgArgs
	return d.outcomeQuery(s, pgChanged(`DELETE FROM `+d.table(s.Box)+` WHERE `+d.idIn(&a, ids)+
		` AND owner = `+a.add(s.Owner, "bigint")+` AND expires_at IS NULL RETURNING id`), a).PackedIDs(ctx, tx, s.Done)
}

// Settle: the kinds are those of storage.OutcomeKind.
func (d *postgres) Settle(ctx context.Context, tx dialect.Conn, s dialect.Completion, outcomes []dialect.OutcomeRow) error {
	type element struct {
		ID       string `json:"id"`
		Kind     int    `json:"kind"`
		Attempt  int    `json:"attempt"`
		Wait     int64  `json:"wait"`
		Callback bool   `json:"callback"`
		Claimed  bool   `json:"claimed"`
		Error    string `json:"error"`
	}
	list := make([]element, len(outcomes))
	ids := make([]storage.ID, len(outcomes))
	for i, o := range outcomes {
		ids[i] = o.ID
		list[i] = element{o.ID.String(), int(o.Kind), o.Attempt, o.Wait, o.Callback, o.Claimed, o.Text}
	}
	text, err := json.Marshal(list)
	if err != nil {
		return err
	}
	var a pgArgs
	wait := pgClock + ` + ` + pgSpan("o.wait")
	return d.outcomeQuery(s, `UPDATE `+d.table(s.Box)+` AS r SET updated_at = `+pgClock+
		`, status = CASE WHEN o.kind IN (2, 4) THEN 3 ELSE status END`+
		`, retries = CASE WHEN o.attempt > 0 THEN o.attempt ELSE retries END`+
		`, takeovers = CASE WHEN o.kind <> 6 THEN 0 WHEN o.claimed AND takeovers > 1 THEN takeovers - 1 ELSE takeovers END`+
		`, due_at = CASE o.kind WHEN 2 THEN `+wait+` WHEN 3 THEN `+wait+
		` WHEN 4 THEN CASE WHEN o.callback THEN `+pgClock+` END WHEN 5 THEN NULL ELSE due_at END`+
		`, owner = CASE WHEN o.kind = 5 OR o.kind = 4 AND NOT o.callback THEN NULL ELSE owner END`+
		`, expires_at = CASE o.kind WHEN 4 THEN `+wait+` ELSE expires_at END`+
		`, last_error = CASE o.error WHEN '' THEN last_error ELSE o.error END`+
		` FROM json_to_recordset(`+a.add(string(text), "json")+
		`) AS o(id uuid, kind int, attempt int, wait bigint, callback boolean, claimed boolean, error text)`+
		` WHERE r.id = o.id AND r.id = ANY(`+a.add(pgIDs(ids), "uuid[]")+`) AND r.owner = `+a.add(s.Owner, "bigint")+
		` AND CASE o.kind WHEN 5 THEN expires_at IS NOT NULL AND due_at IS NOT NULL WHEN 6 THEN due_at IS NOT NULL`+
		` ELSE expires_at IS NULL END RETURNING uuid_send(r.id)`, a).IDs(ctx, tx, s.Done)
}

// Purge deletes rows by key that it finds by expiry.
func (d *postgres) Purge(ctx context.Context, tx dialect.Conn, p storage.Purge) (int64, error) {
	var a pgArgs
	t := d.table(p.Box)
	return d.replanned(`WITH old AS MATERIALIZED (SELECT seq AS key FROM `+t+` WHERE version = `+a.add(p.Version, "text")+
		` AND due_at IS NULL AND expires_at <= `+pgNow+` ORDER BY expires_at LIMIT `+a.add(p.Limit, "bigint")+
		` FOR UPDATE SKIP LOCKED) DELETE FROM `+t+` USING old WHERE seq = old.key`, a).Affected(ctx, tx)
}
