package dialect

import (
	"context"
	"database/sql"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// Builder provides the database-specific fragments of one operator statement, and
// collects its arguments.
type Builder interface {
	// Add makes a parameter of a value, of PostgreSQL's type bigint, text or bytea.
	Add(v any, typ string) string
	// Table and InstanceTable return quoted names.
	Table() string
	InstanceTable() string
	// MetadataTable returns a quoted name, and MetadataUpsert the clause that makes an
	// INSERT into it replace an existing entry.
	MetadataTable() string
	MetadataUpsert() string
	// Now is the moment at which the statement began.
	Now() string
	// Timestamp converts Unix microseconds, and Micros is its inverse. Until gives the
	// microseconds left when a row is evaluated, which may be after a lock wait.
	Timestamp(micros string) string
	Micros(moment string) string
	Until(moment string) string
	// ID and Text select a column in a form that can be scanned.
	ID() string
	Text(column string) string
	// Bytes returns a constant of the type of headers and bodies.
	Bytes(constant string) string
	// Size is how many bytes headers and body have.
	Size() string
	// IDIn, HasPrefix and After return conditions. After compares in index order.
	IDIn(ids []storage.ID) string
	// IDBytes is the row's id as 16 bytes.
	IDBytes() string
	// AssignHeaders is the SET clause that replaces the headers.
	AssignHeaders(headers []byte) string
	HasPrefix(column, prefix string) string
	After(columns []string, values ...string) string
	// BodyMayHaveWord returns the condition for storage.Page.BodyWord, apart from escapes. It passes a body of
	// more than storage.SearchedBodyBytes unread, which bounds the cost of a statement.
	BodyMayHaveWord(word string) string
	// HeadersContain, BodyContains and ErrorContains return conditions. The last ignores case.
	HeadersContain(part []byte) string
	BodyContains(part []byte) string // in the first storage.SearchedBodyBytes
	ErrorContains(part string) string
	// From returns the table with an index hint. IndexScan returns the condition and order
	// that select the index.
	From(ix Index) string
	IndexScan(ix Index, in Ranges) (where, order string)
	// FirstRows limits a SELECT that ends with the order of IndexScan.
	FirstRows(ordered string, n int) string
	Query(text string) Query
	// Change updates rows, or deletes them if set is empty, and adds their ids to done.
	// The condition already includes ids.
	Change(ctx context.Context, tx Conn, set string, ids []storage.ID, where string, done IDSet) error
}

// Index identifies an index to scan.
type Index uint8

// The indexes.
const (
	BySeq Index = iota
	ByDelayed
	ByFailed
	ByDue    // of rows that are searched by due time
	ByKey    // of unfinished rows with a key, which ByDue has not
	ByExpiry // of rows that have nothing more to do
	ByID
	ByMessage
)

// Ranges restrict the indexes that start with the version. The zero value covers a
// whole partial index.
type Ranges struct {
	Versions []string
	Lanes    []KeyedQueue // of ByKey
}

// KeyedQueue is where unfinished rows with a key are.
type KeyedQueue struct{ Version, Group, Subscriber string }

// Source is the access path of a listing.
type Source uint8

// The access paths.
const (
	InAll      Source = iota // all, in order of seq
	InStates                 // those of some states, in order of seq
	InDue                    // unfinished rows, if there are few
	InBacklog                // as InAll, but without long stretches of finished rows
	InIDs                    // those of the filter
	InMessages               // those of a message id
)

// View is one scan window of a listing.
type View struct {
	Filter    storage.Filter
	Source    Source
	Ranges    Ranges         // of InDue and InBacklog
	Keys      []MessageScope // of InMessages
	Low, High int64          // between these, both excluded
	Oldest    bool
	Window    int // maximum number of rows scanned
	Limit     int // maximum number of rows returned

	// These are as in storage.Page.
	HeaderPart, BodyPart, BodyWord string
	Unfinished                     bool
}

// MessageScope is where a message id is unique.
type MessageScope struct{ Version, Group, Subscriber, Topic string }

// ScopeFinder is a dialect that reads the prefixes of the inbox's unique index in one statement.
type ScopeFinder interface {
	// Scopes selects at most MaxScannedQueues+1 of them, each with whether it has the message.
	Scopes(messageID []byte) Query
}

// OperatorSQL makes the statements of operators, for every dialect. Parameters are
// added in the order of the text.
type OperatorSQL struct {
	Builder

	Box storage.Box
}

// Listing selects the number of scanned rows, the last seq, and the columns of each
// match, which are NULL if there is none.
func (o OperatorSQL) Listing(v View) Query {
	dir, last := ` DESC`, `min(k)`
	if v.Oldest {
		dir, last = ` ASC`, `max(k)`
	}
	var sb strings.Builder
	sb.WriteString(`WITH s AS (SELECT k, hit FROM (` + o.scan(v, dir) + `) AS x WHERE k > ` + o.Add(v.Low, "bigint") +
		` AND k < ` + o.Add(v.High, "bigint") + ` ORDER BY k` + dir + ` LIMIT ` + o.Add(v.Window, "bigint") + `)`)
	sb.WriteString(` SELECT e.n, e.last, ` + o.columns() + ` FROM (SELECT count(*) AS n, ` + last + ` AS last FROM s) AS e` +
		` LEFT JOIN (SELECT k FROM s WHERE hit ORDER BY k` + dir + ` LIMIT ` + o.Add(v.Limit, "bigint") + `) AS h ON 1 = 1` +
		` LEFT JOIN ` + o.Table() + ` AS r ON r.seq = h.k ORDER BY h.k` + dir)
	return o.Query(sb.String())
}

// scan is a SELECT of k and hit, of at least as many rows as v.window.
func (o OperatorSQL) scan(v View, dir string) string {
	columns := func(ix Index) string {
		return `SELECT seq AS k, (` + o.hit(v) + `) AS hit FROM ` + o.From(ix)
	}
	walk := func(ix Index) string {
		head := columns(ix)
		where, _ := o.IndexScan(ix, Ranges{})
		return `SELECT * FROM (` + o.FirstRows(head+` WHERE `+where+` AND seq > `+o.Add(v.Low, "bigint")+` AND seq < `+
			o.Add(v.High, "bigint")+` ORDER BY seq`+dir, v.Window) + `) AS w`
	}
	switch v.Source {
	case InStates:
		var parts []string
		for _, ix := range StateIndexes(v.Filter.States) {
			parts = append(parts, walk(ix))
		}
		return strings.Join(parts, ` UNION ALL `)
	case InDue:
		return o.unfinished(ByDue, v) + ` UNION ALL ` + o.unfinished(ByKey, v)
	case InIDs:
		return columns(ByID) + ` WHERE ` + o.IDIn(v.Filter.IDs)
	case InMessages:
		return columns(ByMessage) + ` WHERE ` + o.messages(v)
	}
	return walk(BySeq)
}

// unfinished scans one index for InDue. MySQL's key index also holds rows without a
// key; filtering them after the LIMIT keeps the scan bounded.
func (o OperatorSQL) unfinished(ix Index, v View) string {
	head := `SELECT seq AS k, (` + o.hit(v) + `) AS hit, ordering_key IS NOT NULL AS keyed FROM ` + o.From(ix)
	where, order := o.IndexScan(ix, v.Ranges)
	text := `SELECT k, hit FROM (` + o.FirstRows(head+` WHERE `+where+` ORDER BY `+order, MaxSorted) + `) AS ` + partNames[ix]
	if ix == ByKey {
		text += ` WHERE keyed`
	}
	return text
}

// partNames are aliases.
var partNames = map[Index]string{ByDue: `d`, ByKey: `q`} //nolint:gochecknoglobals // a constant

func (o OperatorSQL) messages(v View) string {
	var parts []string
	for _, k := range v.Keys {
		parts = append(parts, `(version = `+o.Add(k.Version, "text")+` AND group_name = `+o.Add(k.Group, "text")+
			` AND subscriber = `+o.Add(k.Subscriber, "text")+` AND name = `+o.Add(k.Topic, "text")+
			` AND message_id = `+o.Add(MessageBytes(ids.Short(v.Filter.MessageID)), "bytea")+`)`)
	}
	return strings.Join(parts, ` OR `)
}

// MessageBytes are given as bytes where message ids are bytes.
type MessageBytes string

// StateIndexes returns the indexes that have the rows of the states; states that have
// none of their own are not in it.
func StateIndexes(states []storage.State) []Index {
	var list []Index
	if slices.Contains(states, storage.StateDelayed) {
		list = append(list, ByDelayed)
	}
	if slices.Contains(states, storage.StateRetrying) || slices.Contains(states, storage.StateFailed) {
		list = append(list, ByFailed)
	}
	return list
}

// hit is the condition for the rows that a listing returns.
func (o OperatorSQL) hit(v View) string {
	condition := o.matching(v.Filter)
	if v.Unfinished {
		condition += ` AND expires_at IS NULL`
	}
	if v.BodyWord != "" {
		condition += ` AND (` + o.BodyMayHaveWord(v.BodyWord)
		for _, escape := range wire.LetterEscapes() {
			condition += ` OR ` + o.BodyContains([]byte(escape))
		}
		condition += `)`
	}
	var parts []string
	if v.HeaderPart != "" {
		parts = append(parts, o.HeadersContain([]byte(v.HeaderPart)))
	}
	if v.BodyPart != "" {
		parts = append(parts, o.BodyContains([]byte(v.BodyPart)))
	}
	if len(parts) == 0 {
		return condition
	}
	return condition + ` AND (` + strings.Join(parts, ` OR `) + `)`
}

// matching is the condition for rows that match the filter.
func (o OperatorSQL) matching(f storage.Filter) string {
	conds := []string{`1 = 1`}
	is := func(column, value string) {
		if value != "" {
			conds = append(conds, column+` = `+o.Add(value, "text"))
		}
	}
	is(`version`, f.Version)
	is(`name`, f.Topic)
	if f.TopicPrefix != "" {
		conds = append(conds, o.HasPrefix(`name`, f.TopicPrefix))
	}
	if o.Box == storage.Inbox {
		is(`group_name`, f.Group)
		is(`subscriber`, f.Subscriber)
		if f.MessageID != "" {
			conds = append(conds, `message_id = `+o.Add(MessageBytes(ids.Short(f.MessageID)), "bytea"))
		}
	}
	if f.Key != "" {
		conds = append(conds, `(ordering_key = `+o.Add([]byte(ids.Short(f.Key)), "bytea")+` OR `+o.HeadersContain(wire.KeyHeader(f.Key))+`)`)
	}
	if f.CorrelationID != "" {
		conds = append(conds, o.HeadersContain(wire.CorrelationHeader(f.CorrelationID)))
	}
	if f.Tenant != "" {
		first, later := wire.ExactHeader(f.TenantHeader, f.Tenant)
		conds = append(conds, `(`+o.HeadersContain(later)+` OR `+o.HeadersContain(first)+`)`)
	}
	if f.ErrorText != "" {
		conds = append(conds, o.ErrorContains(f.ErrorText))
	}
	if len(f.States) > 0 {
		var states []string
		for _, s := range f.States {
			states = append(states, o.stateIs(s))
		}
		conds = append(conds, `(`+strings.Join(states, ` OR `)+`)`)
	}
	added := func(op string, t time.Time) {
		if !t.IsZero() {
			conds = append(conds, `added_at `+op+` `+o.Timestamp(o.Add(t.UnixMicro(), "bigint")))
		}
	}
	added(`>=`, f.AddedFrom)
	added(`<`, f.AddedBefore)
	return strings.Join(conds, ` AND `)
}

// isHeld is the condition of Record.Held, for a row that has failed.
func (o OperatorSQL) isHeld() string {
	return `(expires_at IS NULL AND ordering_key IS NOT NULL AND due_at >= ` + o.Timestamp(strconv.FormatInt(storage.HeldFrom*1_000_000, 10)) + `)`
}

// isErased needs the table's alias, r. It reads the headers only if they have the right size.
func (o OperatorSQL) isErased() string {
	return `CASE WHEN ` + o.Size() + ` = ` + strconv.Itoa(2*len(storage.ErasedContent)) + ` THEN r.headers = ` + o.erasedContent() + ` ELSE 1 = 0 END`
}

func (o OperatorSQL) stateIs(s storage.State) string {
	switch s {
	case storage.StateRetrying:
		return `status = 3 AND expires_at IS NULL AND NOT ` + o.isHeld()
	case storage.StateFailed:
		return `status = 3 AND (expires_at IS NOT NULL OR ` + o.isHeld() + `)`
	case storage.StateDelayed:
		return `status = 1`
	case storage.StateSucceeded:
		return `status = 2`
	}
	return `status = 0`
}

// columns lists the columns of a listed row.
func (o OperatorSQL) columns() string {
	names := `'', '', ''`
	if o.Box == storage.Inbox {
		names = o.Text(`r.group_name`) + `, ` + o.Text(`r.subscriber`) + `, ` + o.Text(`r.message_id`)
	}
	return `r.seq, ` + o.ID() + `, ` + o.Text(`r.version`) + `, ` + o.Text(`r.name`) + `, ` + names +
		`, r.ordering_key, r.owner, r.status, r.retries, r.takeovers, ` + o.Text(`r.last_error`) + `, ` +
		o.Micros(`r.due_at`) + `, ` + o.Until(`r.due_at`) + `, ` + o.Micros(`r.added_at`) + `, ` + o.Until(`r.added_at`) +
		`, ` + o.Micros(`r.expires_at`) + `, ` + o.Size() +
		`, EXISTS (SELECT 1 FROM ` + o.InstanceTable() + ` WHERE number = r.owner AND ended_at IS NULL AND ` +
		o.Until(`beat_at`) + ` + lease > 0), ` + o.Micros(`r.updated_at`) + `, ` + o.isErased()
}

// Contents returns seq, headers and body.
func (o OperatorSQL) Contents(keys []int64) Query {
	list := make([]string, len(keys))
	for i, k := range keys {
		list[i] = strconv.FormatInt(k, 10)
	}
	return o.Query(`SELECT seq, headers, body FROM ` + o.From(BySeq) + ` WHERE seq IN (` + strings.Join(list, `,`) + `)`)
}

// DueCount returns the number of unfinished rows, of each index at most one
// more than InDue takes.
func (o OperatorSQL) DueCount(in Ranges) Query {
	some := func(ix Index) string {
		where, order := o.IndexScan(ix, in)
		return `(SELECT count(*) FROM (` + o.FirstRows(`SELECT seq FROM `+o.From(ix)+` WHERE `+where+` ORDER BY `+order, MaxSorted+1) + `) AS ` + partNames[ix] + `)`
	}
	return o.Query(`SELECT ` + some(ByDue) + ` + ` + some(ByKey))
}

// NextUnfinished selects the first seq of a view that the indexes of unfinished rows have, or 0. It
// reads all their entries. The subqueries keep a planner from searching the table in order of seq.
func (o OperatorSQL) NextUnfinished(v View) Query {
	all := func(ix Index) string {
		where, order := o.IndexScan(ix, v.Ranges)
		return `SELECT seq FROM (` + o.FirstRows(`SELECT seq FROM `+o.From(ix)+` WHERE `+where+` ORDER BY `+order, math.MaxInt32) + `) AS ` + partNames[ix]
	}
	first := `max(seq)`
	if v.Oldest {
		first = `min(seq)`
	}
	return o.Query(`SELECT coalesce(` + first + `, 0) FROM (` + all(ByDue) + ` UNION ALL ` + all(ByKey) + `) AS u WHERE seq > ` +
		o.Add(v.Low, "bigint") + ` AND seq < ` + o.Add(v.High, "bigint"))
}

// NextScope selects the next prefix of the inbox's unique index.
func (o OperatorSQL) NextScope(l MessageScope) Query {
	key := []string{`version`, `group_name`, `subscriber`, `name`}
	return o.Query(`SELECT ` + o.Text(`version`) + `, ` + o.Text(`group_name`) + `, ` + o.Text(`subscriber`) + `, ` + o.Text(`name`) +
		` FROM ` + o.From(ByMessage) + ` WHERE ` + o.After(key, l.Version, l.Group, l.Subscriber, l.Topic) +
		` ORDER BY ` + strings.Join(key, `, `) + ` LIMIT 1`)
}

// NextSubscriber selects the next subscriber of a group in the inbox's unique index.
func (o OperatorSQL) NextSubscriber(version, group, after string) Query {
	return o.Query(`SELECT ` + o.Text(`subscriber`) + ` FROM (` + o.FirstRows(`SELECT subscriber FROM `+o.From(ByMessage)+` WHERE version = `+o.Add(version, "text")+
		` AND group_name = `+o.Add(group, "text")+` AND subscriber > `+o.Add(after, "text")+` ORDER BY subscriber`, 1) + `) AS s`)
}

// Received selects those of the message ids that the inbox's unique index has in a scope.
func (o OperatorSQL) Received(scope storage.InboxScope, messageIDs []string) Query {
	text := `SELECT message_id FROM ` + o.From(ByMessage) + ` WHERE version = ` + o.Add(scope.Version, "text") + ` AND group_name = ` + o.Add(scope.Group, "text") +
		` AND subscriber = ` + o.Add(scope.Subscriber, "text") + ` AND name = ` + o.Add(scope.Topic, "text")
	// The list is padded to a power of two, so that a driver prepares few different statements.
	params := make([]string, 1<<bits.Len(uint(len(messageIDs))-1))
	for i := range params {
		params[i] = o.Add(MessageBytes(messageIDs[min(i, len(messageIDs)-1)]), "bytea")
	}
	return o.Query(text + ` AND message_id IN (` + strings.Join(params, `, `) + `)`)
}

// SeqRange returns the least and the greatest seq. One SELECT for both would
// scan the table in SQLite.
func (o OperatorSQL) SeqRange() Query {
	return o.Query(`SELECT coalesce((SELECT min(seq) FROM ` + o.Table() + `), 0), coalesce((SELECT max(seq) FROM ` + o.Table() + `), 0)`)
}

// AddedAt returns the first seq from the given one on, and when it was added.
func (o OperatorSQL) AddedAt(seq int64) Query {
	return o.Query(`SELECT seq, ` + o.Micros(`added_at`) + ` FROM ` + o.From(BySeq) + ` WHERE seq >= ` + o.Add(seq, "bigint") +
		` ORDER BY seq LIMIT 1`)
}

// Count scans up to limit rows along an index, and returns version, group,
// topic, status, whether terminal, whether there is a key, whether held, a number of rows, how many
// of them are not due yet, and the microseconds until the first of those is.
// With bySubscriber, the inbox's subscriber replaces the topic.
func (o OperatorSQL) Count(ix Index, in Ranges, limit int, bySubscriber bool) Query {
	name := `name`
	if bySubscriber {
		name = `subscriber`
	}
	group := `''`
	if o.Box == storage.Inbox {
		group = `group_name`
	}
	where, order := o.IndexScan(ix, in)
	rows := o.FirstRows(`SELECT version AS v, `+group+` AS g, `+name+` AS n, status AS st, expires_at IS NOT NULL AS fin, ordering_key IS NOT NULL AS keyed, `+
		`status = 3 AND `+o.isHeld()+` AS holds, CASE WHEN due_at > `+o.Now()+` THEN due_at END AS later FROM `+o.From(ix)+` WHERE `+where+` ORDER BY `+order, limit)
	return o.Query(`SELECT ` + o.Text(`v`) + `, ` + o.Text(`g`) + `, ` + o.Text(`n`) + `, st, fin, keyed, holds, count(*), ` +
		`count(later), COALESCE(` + o.Until(`min(later)`) + `, 0) FROM (` + rows + `) AS c GROUP BY v, g, n, st, fin, keyed, holds`)
}

// Action returns the assignments and the condition of an action.
func (o OperatorSQL) Action(a storage.Action, f storage.Filter) (set, where string) {
	if a == storage.Requeue {
		set = `status = 0, retries = 0, takeovers = 0, owner = NULL, expires_at = NULL, due_at = ` +
			o.Now() + `, updated_at = ` + o.Now() +
			`, last_error = CASE WHEN last_error = '` + storage.ReplacedNote + `' THEN '' ELSE last_error END`
	}
	where = o.IDIn(f.IDs) + ` AND ` + o.matching(f) + ` AND `
	switch a {
	case storage.Requeue:
		where += `headers <> ` + o.erasedContent() + ` AND CASE WHEN expires_at IS NOT NULL THEN due_at IS NULL WHEN status = 1 THEN ` + o.Until(`due_at`) + ` > 0 ELSE ` +
			o.Until(`due_at`) + ` > ` + strconv.FormatInt(storage.RequeueMargin.Microseconds(), 10) + ` END`
	case storage.Cancel:
		where += `status = 1 AND ` + o.Until(`due_at`) + ` > 0`
	default:
		where += `expires_at IS NOT NULL AND due_at IS NULL`
	}
	return set, where
}

// RowAfter implements Builder.After with a row comparison.
func RowAfter(w Builder, columns []string, values []string) string {
	list := make([]string, len(values))
	for i, v := range values {
		list[i] = w.Add(v, "text")
	}
	return `(` + strings.Join(columns, `, `) + `) > (` + strings.Join(list, `, `) + `)`
}

// UpdateOrDelete returns the statement of Builder.Change.
func UpdateOrDelete(table, set, where string) string {
	if set == "" {
		return `DELETE FROM ` + table + ` WHERE ` + where
	}
	return `UPDATE ` + table + ` SET ` + set + ` WHERE ` + where
}

// LiveInstances selects the version, transport, destination and lease of live instances.
func (o OperatorSQL) LiveInstances(version string) Query {
	where := ` WHERE box = ` + o.Add(o.Box.String(), "text")
	if version != "" {
		where += ` AND version = ` + o.Add(version, "text")
	}
	return o.Query(`SELECT ` + o.Text(`version`) + `, ` + o.Text(`transport`) + `, ` + o.Text(`destination`) + `, lease FROM ` + o.InstanceTable() + where +
		` AND ended_at IS NULL AND ` + o.Until(`beat_at`) + ` + lease > 0`)
}

// Advance moves the window past a seq.
func (v *View) Advance(after int64) {
	if v.Oldest {
		v.Low = max(v.Low, after)
	} else {
		v.High = min(v.High, after)
	}
}

// Limits of operator queries.
const (
	MaxSorted        = 10_000 // unfinished rows that a listing sorts; with more, it scans by seq
	MaxScannedQueues = 300    // queues that are searched one by one
)

// DelayOf reads the Status and DueIn of a row, without a lock. It returns nil if there is none. It needs
// no column that cancelling does not.
func (o OperatorSQL) DelayOf(ctx context.Context, db Querier, id storage.ID) (row *storage.Row, err error) {
	q := o.Query(`SELECT status, coalesce(` + o.Until(`due_at`) + `, 0) FROM ` + o.From(ByID) + ` WHERE ` + o.IDIn([]storage.ID{id}) + ` LIMIT 1`)
	err = q.Each(ctx, db, func(rows *sql.Rows) error {
		var micros int64
		row = &storage.Row{Record: &storage.Record{ID: id}}
		err := rows.Scan(&row.Status, &micros)
		row.DueIn = Micros(micros)
		return err
	})
	return row, err
}

// Exists selects the id of a row if it exists, without a lock.
func (o OperatorSQL) Exists(id storage.ID) Query {
	return o.Query(`SELECT id FROM ` + o.From(ByID) + ` WHERE ` + o.IDIn([]storage.ID{id}) + ` LIMIT 1`)
}
