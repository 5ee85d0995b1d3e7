package mysqlsql

import (
	"context"
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

type builder struct {
	d    *mysql
	b    storage.Box
	args []any
}

func (d *mysql) Builder(b storage.Box) dialect.Builder { return &builder{d: d, b: b} }

// Ranges lists versions and queues, so that scans can skip the NULL entries at the
// start of each.
func (d *mysql) Ranges(ctx context.Context, db dialect.Querier, b storage.Box, version string) (in dialect.Ranges, err error) {
	in = dialect.OneVersion(version)
	if version == "" {
		if in.Versions, err = d.allVersions(ctx, db, b); err != nil {
			return in, err
		}
	}
	for _, v := range in.Versions {
		queues, err := d.keyedQueues(ctx, db, b, v)
		if err != nil {
			return in, err
		}
		in.Lanes = append(in.Lanes, queues...)
	}
	return in, nil
}

func (d *mysql) allVersions(ctx context.Context, db dialect.Querier, b storage.Box) ([]string, error) {
	var found []string
	last := []byte{}
	for {
		next, err := dialect.ReadAll[[]byte](ctx, db, dialect.SQL("SELECT version FROM "+d.table(b)+mysqlByDue+
			" WHERE version > ? ORDER BY version LIMIT 1", last))
		if err != nil || len(next) == 0 {
			return found, err
		}
		last = next[0]
		found = append(found, string(last))
	}
}

func (w *builder) Add(v any, _ string) string {
	switch t := v.(type) {
	case dialect.MessageBytes:
		v = []byte(t)
	case string:
		v = []byte(t)
	}
	w.args = append(w.args, v)
	return "?"
}

func (w *builder) Table() string { return w.d.table(w.b) }

func (w *builder) InstanceTable() string { return w.d.Tables().Instances }

func (w *builder) Now() string { return mysqlNow }

func (w *builder) Timestamp(micros string) string { return micros }

func (w *builder) Micros(moment string) string { return moment }

func (w *builder) Until(moment string) string { return "(" + moment + " - " + mysqlNow + ")" }

func (w *builder) ID() string { return "r.id" }

func (w *builder) Text(column string) string { return column }

func (w *builder) Bytes(constant string) string {
	return "x'" + hex.EncodeToString([]byte(constant)) + "'"
}

func (w *builder) Size() string { return "r.size" }

func (w *builder) Query(text string) dialect.Query { return dialect.Query{Text: text, Args: w.args} }

func (w *builder) IDIn(ids []storage.ID) string {
	w.args = append(w.args, dialect.IDArgs(ids)...)
	return "id IN (" + dialect.Placeholders(len(ids)) + ")"
}

func (w *builder) HasPrefix(column, prefix string) string {
	return "LEFT(" + column + ", " + w.Add(len(prefix), "bigint") + ") = " + w.Add(prefix, "text")
}

// rowAfter has a range of the index for each column: a comparison of all as
// one row would not use it.
func rowAfter(columns []string, values []any) (string, []any) {
	var parts []string
	var args []any
	same := ""
	for i, c := range columns {
		parts = append(parts, same+c+" > ?")
		args = append(append(args, values[:i]...), values[i])
		same += c + " = ? AND "
	}
	return "(" + strings.Join(parts, " OR ") + ")", args
}

func (w *builder) FirstRows(ordered string, n int) string {
	return ordered + ` LIMIT ` + w.Add(n, "bigint")
}

func (w *builder) From(ix dialect.Index) string {
	return w.Table() + map[dialect.Index]string{
		dialect.BySeq: mysqlBySeq, dialect.ByDelayed: mysqlByHeld, dialect.ByFailed: mysqlByHeld, dialect.ByDue: mysqlByDue, dialect.ByKey: mysqlByKey, dialect.ByExpiry: mysqlByExpiry,
		dialect.ByKept: mysqlByExpiry, dialect.ByID: mysqlByID, dialect.ByMessage: mysqlByMessage,
	}[ix]
}

func (w *builder) IndexScan(ix dialect.Index, in dialect.Ranges) (where, order string) {
	within := func() string {
		if len(in.Versions) == 0 {
			return "version IN (NULL)"
		}
		w.args = append(w.args, byteArgs(in.Versions)...)
		return binaryParameters("version IN (" + dialect.Placeholders(len(in.Versions)) + ")")
	}
	switch ix {
	case dialect.ByDelayed:
		return "held = 1", "seq"
	case dialect.ByFailed:
		return "held = 3", "seq"
	case dialect.ByDue:
		order = "version, free_owner, due_at, seq"
		if w.b == storage.Inbox {
			order = "version, free_owner, group_name, subscriber, due_at, seq"
		}
		if q := in.Queue; q != nil {
			where = within()
			where += " AND free_owner = " + w.Add(q.Owner, "bigint")
			where += binaryParameters(" AND group_name = " + w.Add(q.Group, "text") + " AND subscriber = " + w.Add(q.Subscriber, "text"))
			return where, order
		}
		return within() + " AND free_owner >= 0", order
	case dialect.ByKey:
		order = "version, open_key, seq"
		if w.b == storage.Inbox {
			order = "version, group_name, subscriber, open_key, seq"
		}
		queues := in.Lanes
		if len(queues) > 1 { // If all have one version, MariaDB sorts their rows. So one more has none, and no rows.
			queues = append([]dialect.KeyedQueue{{}}, queues...)
		}
		where, args := w.d.inQueues(w.b, queues)
		w.args = append(w.args, args...)
		return binaryParameters(where), order
	case dialect.ByExpiry:
		return within() + " AND expires_at IS NOT NULL", "version, expires_at"
	case dialect.ByKept:
		return within() + " AND expires_at > " + dialect.KeptFrom(w) + " AND due_at IS NULL", "version, expires_at"
	}
	return "1 = 1", "seq"
}

// binaryParameters is for a condition on binary columns that ORDER BY names too. A prepared parameter arrives as text.
// MariaDB then does not take its column for constant, and sorts all matching rows instead of reading the index in order.
func binaryParameters(condition string) string {
	return strings.ReplaceAll(condition, "?", "CAST(? AS BINARY)")
}

// Change locks the rows before it evaluates the condition, because a statement's clock
// does not advance during a lock wait.
func (w *builder) Change(ctx context.Context, tx dialect.Conn, set string, ids []storage.ID, where string, done dialect.IDSet) error {
	find := "SELECT id FROM " + w.From(dialect.ByID) + " WHERE "
	if err := (dialect.Query{Text: find + "id IN (" + dialect.Placeholders(len(ids)) + ") FOR UPDATE", Args: dialect.IDArgs(ids)}).IDs(ctx, tx, make(dialect.IDSet)); err != nil {
		return err
	}
	found := make(dialect.IDSet)
	if err := (dialect.Query{Text: find + where + " FOR UPDATE", Args: w.args}).IDs(ctx, tx, found); err != nil || len(found) == 0 {
		return err
	}
	verb := "DELETE r FROM " + w.Table() + " AS r" + mysqlByID
	if set != "" {
		verb = "UPDATE " + w.From(dialect.ByID) + " SET " + set
	}
	list := slices.Collect(maps.Keys(found))
	if _, err := (dialect.Query{Text: verb + " WHERE id IN (" + dialect.Placeholders(len(list)) + ")", Args: dialect.IDArgs(list)}).Exec(ctx, tx); err != nil {
		return err
	}
	done.Add(list)
	return nil
}

func (w *builder) IDBytes() string { return "id" }

func (w *builder) AssignHeaders(headers []byte) string {
	return "headers = " + w.Add(headers, "bytea") + ", size = OCTET_LENGTH(body) + " + strconv.Itoa(len(headers))
}

func (w *builder) HeadersContain(part []byte) string {
	return "INSTR(headers, " + w.Add(part, "bytea") + ") > 0"
}

func (w *builder) BodyContains(part []byte) string {
	return "INSTR(LEFT(body, " + strconv.Itoa(storage.SearchedBodyBytes) + "), " + w.Add(part, "bytea") + ") > 0"
}

func (w *builder) BodyMayHaveWord(word string) string {
	has := func(column string) string {
		return "INSTR(CAST(LOWER(CONVERT(" + column + " USING latin1)) AS BINARY), " + w.Add([]byte(word), "bytea") + ") > 0"
	}
	return "size > " + strconv.Itoa(storage.SearchedBodyBytes) + " OR " + has("body") + " OR " + has("headers")
}

func (w *builder) ErrorContains(part string) string {
	return "INSTR(CAST(LOWER(CONVERT(last_error USING utf8mb4)) AS BINARY), " + w.Add(strings.ToLower(part), "text") + ") > 0"
}

func (w *builder) MetadataTable() string { return w.d.Tables().Metadata }

// InsertIfAbsent does not use ON DUPLICATE KEY, which counts a skipped row as affected with clientFoundRows.
func (w *builder) InsertIfAbsent(into string) string { return "INSERT IGNORE " + into }

func (w *builder) MetadataUpsert() string {
	return " ON DUPLICATE KEY UPDATE content = VALUES(content), expires_at = VALUES(expires_at)"
}

func (w *builder) IndexedKey() string { return "open_key" }
