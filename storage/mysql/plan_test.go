package mysql_test

import (
	"database/sql"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	gormmysql "gorm.io/driver/mysql"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/mysql"
)

// retained is the number of final rows in each table.
const retained = 100_000

// history fills the outbox with final rows, and a backlog of a tenth, whose
// owners are dead.
func history(tb testing.TB, db *sql.DB) {
	tb.Helper()
	for _, q := range []string{
		"CREATE TABLE n (i INT PRIMARY KEY)",
		"INSERT INTO n WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 1000) SELECT i FROM c",
		"INSERT INTO cap_published (id, version, name, status, due_at, owner, added_at, updated_at, expires_at, size, headers, body)" +
			" SELECT LEFT(UNHEX(SHA2(CONCAT(a.i, ' ', b.i), 256)), 16), 'v1', 'old', IF(b.i > 100, 0, 2), IF(b.i > 100, 1, NULL), IF(b.i > 100, 98, NULL), 1, 1," +
			" IF(b.i > 100, NULL, 9e18), 0, '', '' FROM n AS a JOIN n AS b ON b.i <= 110",
	} {
		_, err := db.ExecContext(tb.Context(), q)
		must(tb, err)
	}
}

// inboxHistory fills the inbox with final rows in the place of the backlog.
func inboxHistory(tb testing.TB, db *sql.DB) {
	tb.Helper()
	for _, q := range []string{
		"UPDATE cap_published SET owner = NULL, due_at = NULL, expires_at = 9e18 WHERE owner IS NOT NULL",
		"INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, status, added_at, updated_at, expires_at, size, headers, body)" +
			" SELECT id, version, 'g', IF(seq % 2, 's', ''), name, HEX(id), 2, 1, 1, 9e18, 0, '', '' FROM cap_published WHERE due_at IS NULL",
	} {
		_, err := db.ExecContext(tb.Context(), q)
		must(tb, err)
	}
}

// The DSN parameters of mysql.Open, and those that gorm recommends for an application's own pool.
const (
	interpolated = "interpolateParams=true"
	prepared     = "charset=utf8mb4&parseTime=true"
)

// onBothPools runs a test of plans twice, because the server plans a prepared parameter differently from a literal.
func onBothPools(t *testing.T, test func(t *testing.T, params string)) {
	t.Helper()
	for name, params := range map[string]string{"Open": interpolated, "own pool": prepared} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, params)
		})
	}
}

func recorded(t *testing.T, params string) (*gormstore.Store, *sql.DB, *sqltest.Recorder) {
	t.Helper()
	c, err := mysqldriver.ParseDSN(dsn(t, newDatabase(t, ""), params))
	must(t, err)
	connector, err := mysqldriver.NewConnector(c)
	must(t, err)
	rec := &sqltest.Recorder{Connector: connector}
	pool := sql.OpenDB(rec)
	pool.SetMaxOpenConns(1)
	t.Cleanup(func() { _ = pool.Close() })
	return sqltest.OnGORM(t, gormmysql.New(gormmysql.Config{Conn: pool}), false), pool, rec
}

// TestNoStatementScansATable: with much history, before and after an ANALYZE,
// every statement finds its rows through an index, and none sorts rows of a
// table. (What a statement has made itself, a list of at most two limits, it may
// sort.) And as plans are estimates: all of them together read but few rows.
func TestNoStatementScansATable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onBothPools(t, noStatementScansATable)
}

func noStatementScansATable(t *testing.T, params string) {
	t.Helper()
	s, pool, rec := recorded(t, params)
	history(t, pool)
	readsBacklog(t, s, pool)
	inboxHistory(t, pool)
	operatorsReadFewRows(t, s, pool, rec)
	sqltest.Exec(t, s, "DELETE FROM cap_published WHERE due_at IS NOT NULL", "DELETE FROM cap_received WHERE due_at IS NOT NULL")
	rec.Take()
	before := rowsRead(t, pool)
	sqltest.Exercise(t, s)
	if n := rowsRead(t, pool) - before; n > retained/50 {
		t.Errorf("%d rows were read", n)
	}
	texts := rec.Take()
	if len(texts) < 50 {
		t.Fatalf("only %d statements were seen", len(texts))
	}
	checkPlans(t, pool, texts)
	_, err := pool.ExecContext(t.Context(), "ANALYZE TABLE cap_published, cap_received, cap_instances")
	must(t, err)
	checkPlans(t, pool, texts)
}

// rowsRead is how many rows the connection has read so far, by the server's
// count.
func rowsRead(tb testing.TB, db *sql.DB) int {
	tb.Helper()
	rows, err := db.QueryContext(tb.Context(), "SHOW SESSION STATUS LIKE 'Handler\\_read\\_%'")
	must(tb, err)
	defer rows.Close()
	sum := 0
	for rows.Next() {
		var name string
		var n int
		must(tb, rows.Scan(&name, &n))
		sum += n
	}
	must(tb, rows.Err())
	return sum
}

func checkPlans(t *testing.T, db *sql.DB, texts map[string][]any) {
	t.Helper()
	for text, args := range texts {
		word, _, _ := strings.Cut(strings.TrimLeft(text, "("), " ")
		if !strings.Contains("SELECT UPDATE DELETE INSERT", word) || !ours.MatchString(text) {
			continue
		}
		for _, step := range planOf(t, db, text, args) {
			if bad := step.fault(); bad != "" {
				t.Errorf("%s: %+v\n  of %s", bad, step, text)
			}
		}
	}
}

// A scan of the heartbeats, or of what a statement has made itself, is well.
var ours = regexp.MustCompile("`cap_(published|received)`")

type step struct{ table, access, key, extra string }

func (s step) fault() string {
	if s.table == "" || strings.HasPrefix(s.table, "<") || s.table == "o" || s.table == "i" {
		return ""
	}
	switch {
	case s.access == "ALL" || s.access == "index":
		return "it scans"
	case strings.Contains(s.extra, "filesort") || strings.Contains(s.extra, "temporary"):
		return "it sorts"
	}
	return ""
}

func planOf(t *testing.T, db *sql.DB, text string, args []any) []step {
	t.Helper()
	rows, err := db.QueryContext(t.Context(), "EXPLAIN FORMAT=TRADITIONAL "+text, args...)
	must(t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	must(t, err)
	var plan []step
	for rows.Next() {
		values := make([]sql.NullString, len(columns))
		into := make([]any, len(columns))
		for i := range values {
			into[i] = &values[i]
		}
		must(t, rows.Scan(into...))
		var s step
		for i, c := range columns {
			switch c {
			case "table":
				s.table = values[i].String
			case "type":
				s.access = values[i].String
			case "key":
				s.key = values[i].String
			case "Extra":
				s.extra = values[i].String
			}
		}
		if strings.HasPrefix(strings.TrimLeft(text, "("), "INSERT") {
			continue // it finds nothing
		}
		plan = append(plan, s)
	}
	must(t, rows.Err())
	return plan
}

// readsBacklog checks that a fetch reads only the start of a long backlog.
func readsBacklog(t *testing.T, s *gormstore.Store, pool *sql.DB) {
	t.Helper()
	m := sqltest.Join(t, s, storage.Outbox)
	before := rowsRead(t, pool)
	taken, err := m.TakeOver(t.Context(), sqltest.OutboxQuery(100))
	must(t, err)
	if len(taken) != 100 {
		t.Fatalf("%d rows were taken over", len(taken))
	}
	last := taken[99].Position
	for range 10 {
		sqltest.Due(t, m, sqltest.OutboxQuery(100))
		sqltest.Due(t, m, storage.Query{Lanes: []storage.Lane{{Limit: 100, After: last}}})
	}
	if n := rowsRead(t, pool) - before; n > 8000 {
		t.Errorf("%d rows were read of a backlog of %d", n, retained/10)
	}
}

// operatorsReadFewRows of much history, which no filter of this test matches
// but those for all.
func operatorsReadFewRows(t *testing.T, s *gormstore.Store, pool *sql.DB, rec *sqltest.Recorder) {
	t.Helper()
	id := sqltest.Incoming("1").ID
	sqltest.Publish(t, s, sqltest.Outgoing(1), sqltest.Outgoing(0))
	_, err := sqltest.Join(t, s, storage.Inbox).Accept(t.Context(), sqltest.Incoming("1"))
	must(t, err)
	rec.Take()
	for _, b := range []storage.Box{storage.Outbox, storage.Inbox} {
		for i, f := range sqltest.Filters(b, id) {
			for _, oldest := range []bool{false, true} {
				reads(t, pool, fmt.Sprint("list ", b, i), 9*512, func() error {
					_, err := s.List(t.Context(), f, storage.Page{Limit: 3, Oldest: oldest, Content: true})
					return err
				})
			}
		}
		for a := storage.Requeue; a <= storage.Delete; a++ {
			reads(t, pool, fmt.Sprint(a, b), 20, func() error {
				_, err := s.Change(t.Context(), a, storage.Filter{Box: b, IDs: []storage.ID{id}})
				return err
			})
		}
		inspects(t, s, pool, b)
	}
	checkPlans(t, pool, rec.Take())
}

// inspects counts rows, and asks for the health.
func inspects(t *testing.T, s *gormstore.Store, pool *sql.DB, b storage.Box) {
	t.Helper()
	for _, v := range []string{"", sqltest.Version} {
		reads(t, pool, fmt.Sprint("count ", b, v), 200, func() error {
			_, err := s.Count(t.Context(), storage.CountQuery{Box: b, Version: v, Most: 10})
			return err
		})
	}
	reads(t, pool, fmt.Sprint("waiting ", b), 50, func() error {
		_, err := s.Waiting(t.Context(), b, sqltest.Version, 100)
		return err
	})
	reads(t, pool, fmt.Sprint("versions ", b), 50, func() error {
		_, err := s.Versions(t.Context(), b, 100)
		return err
	})
}

// reads checks how many rows the server reads for f.
func reads(t *testing.T, pool *sql.DB, what string, limit int, f func() error) {
	t.Helper()
	before := rowsRead(t, pool)
	must(t, f())
	if n := rowsRead(t, pool) - before; n > limit {
		t.Errorf("%s: %d rows were read, at most %d are well", what, n, limit)
	}
}

// TestPendingCheckIsOneStatement, whoever owns rows: live owners, and those that have
// left them for later. It takes more only when an owner is new.
func TestPendingCheckIsOneStatement(t *testing.T) {
	t.Parallel()
	s, _, rec := recorded(t, interpolated)
	m := sqltest.Join(t, s, storage.Inbox)
	q := storage.GlanceQuery{Lanes: sqltest.InboxQuery(1).Lanes, Keys: sqltest.InboxQuery(1).Lanes, Groups: []string{"g"}}
	for name, leaves := range map[string]bool{"live": false, "gone": true} {
		other := sqltest.Join(t, s, storage.Inbox)
		row := sqltest.Incoming(name)
		_, err := other.Accept(t.Context(), row)
		must(t, err)
		_, err = other.Settle(t.Context(), storage.Outcome{ID: row.ID, Kind: storage.Retry, Attempt: 1, After: time.Hour})
		must(t, err)
		if leaves {
			must(t, other.Leave(t.Context()))
		}
		sqltest.Glance(t, m, q)
	}
	rec.Take()
	for range 10 {
		sqltest.Glance(t, m, q)
	}
	if texts := rec.Take(); len(texts) != 1 {
		t.Errorf("a pending-work check is %d statements, want 1:\n%v", len(texts), texts)
	}
}

// TestRowsBehindMaxBytesAreNotSent: the driver would read every one of them from
// the connection, only to drop it.
func TestRowsBehindMaxBytesAreNotSent(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	s := newStore(t, func(c *mysql.Config) { c.MaxConns = 1 })
	out, in := sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)
	for i := range 20 {
		sent, received := sqltest.Outgoing(out.Number()), sqltest.Incoming(string(rune('a'+i)))
		sent.Body, received.Body = make([]byte, size), make([]byte, size)
		sqltest.Publish(t, s, sent)
		_, err := in.Accept(t.Context(), received)
		must(t, err)
	}
	for m, q := range map[storage.Member]storage.Query{out: sqltest.OutboxQuery(100), in: sqltest.InboxQuery(100)} {
		q.MaxBytes = 2 * size
		before := bytesSent(t, s)
		// Headers make the second body exceed the limit.
		if recs := sqltest.Due(t, m, q); len(recs) != 2 {
			t.Errorf("%d rows are due", len(recs))
		}
		if n := bytesSent(t, s) - before; n > 3*size {
			t.Errorf("the server sent %d bytes", n)
		}
	}
}

// bytesSent is how much the server has sent on the only connection.
func bytesSent(tb testing.TB, s *gormstore.Store) int {
	tb.Helper()
	var name string
	var n int
	must(tb, s.DB().Raw("SHOW SESSION STATUS LIKE 'Bytes\\_sent'").Row().Scan(&name, &n))
	return n
}

func TestHeadsOfLongKeysReadFewRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onBothPools(t, func(t *testing.T, params string) {
		t.Helper()
		for _, perKey := range []int{200, 100, 40} { // as a backlog drains
			headsReadFewRows(t, params, perKey)
		}
	})
}

func headsReadFewRows(t *testing.T, params string, perKey int) {
	t.Helper()
	const keys = 100
	s, pool, _ := recorded(t, params)
	m := sqltest.Join(t, s, storage.Outbox)
	var names []string
	var recs []*storage.Record
	for i := range keys * perKey {
		r := sqltest.Outgoing(m.Number())
		if r.Key = fmt.Sprint("k", i%keys); i < keys {
			names = append(names, r.Key)
		}
		recs = append(recs, r)
	}
	sqltest.Publish(t, s, recs...)
	// A head takes one index entry and one row. The server also counts reading the list of keys, and
	// MariaDB its cache of subqueries. A scan reads two stretches of the index to learn that the keys are long.
	const head, slack = 2, 20
	listed := 1
	if isMariaDB(t) {
		listed = 2
	}
	for name, c := range map[string]struct {
		query storage.HeadQuery
		rows  int
		reads int
	}{
		"heads":                 {storage.HeadQuery{Keys: names}, keys, (head+listed)*keys + slack},
		"the first 16 rows":     {storage.HeadQuery{Keys: names[:50], Depth: 16}, 50 * 16, 50*(16+1) + slack},
		"the scan of heads":     {storage.HeadQuery{Limit: keys}, keys, head*keys + 2*32 + slack},
		"the scan of due heads": {storage.HeadQuery{Limit: keys, DueWithin: time.Second}, keys, (head+1)*keys + 2*32 + slack},
	} {
		reads(t, pool, fmt.Sprintf("%s, with %d rows for each key", name, perKey), c.reads, func() error {
			heads, err := m.Heads(t.Context(), c.query)
			if len(heads) != c.rows {
				t.Errorf("%s: %d rows, want %d", name, len(heads), c.rows)
			}
			return err
		})
	}
}

// Few subscriptions get a lookup for each key, and many get a scan of the index, which also has the finished rows.
func TestHeadsOfSiblingsReadFewRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onBothPools(t, func(t *testing.T, params string) {
		t.Helper()
		s, pool, _ := recorded(t, params)
		history(t, pool)
		inboxHistory(t, pool)
		row := sqltest.Incoming("1")
		row.Key = "k1"
		_, err := sqltest.Join(t, s, storage.Inbox).Accept(t.Context(), row)
		must(t, err)
		for _, change := range []string{"DO 1", "ANALYZE TABLE cap_received"} {
			sqltest.Exec(t, s, change)
			for _, siblings := range []int{2, 40, 200} {
				reads(t, pool, fmt.Sprintf("%d siblings after %s", siblings, change), 1000, func() error {
					heads, err := s.KeyHeads(t.Context(), sqltest.KeyHeadQuery(siblings, 20))
					if len(heads) != 1 {
						t.Errorf("%d siblings have the heads %v, want one", siblings, heads)
					}
					return err
				})
			}
		}
	})
}
