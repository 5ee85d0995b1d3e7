package sqlite_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/libtnb/sqlite"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

func heads(t *testing.T, s *gormstore.Store, out, in storage.Member) {
	t.Helper()
	gone := sqltest.Join(t, s, storage.Inbox)
	for i, key := range []string{"a", "a", "b"} {
		o, r := sqltest.Outgoing(0), sqltest.Incoming(key+strconv.Itoa(i))
		o.Key, r.Key = key, key
		sqltest.Publish(t, s, o)
		_, err := gone.Accept(t.Context(), r)
		must(t, err)
	}
	must(t, gone.Leave(t.Context()))
	for m, q := range map[storage.Member]storage.HeadQuery{out: {}, in: {Group: "g", Subscriber: "s"}} {
		q.Limit = 10
		found, err := m.Heads(t.Context(), q)
		must(t, err)
		q.Keys = []string{"a", "b", "c"}
		asked, err := m.Heads(t.Context(), q)
		must(t, err)
		if len(found) != 2 || len(asked) != 2 {
			t.Fatalf("heads: %v, asked for: %v", found, asked)
		}
	}
	q := sqltest.InboxQuery(5)
	q.Stale = time.Microsecond
	var taken []*storage.Record
	testwait.Eventually(t, "both have been due for a while: SQLite knows milliseconds", func() bool {
		recs, err := in.TakeOver(t.Context(), q)
		must(t, err)
		taken = append(taken, recs...)
		return len(taken) > 1
	})
	if len(taken) != 2 {
		t.Fatalf("stale: %v", taken)
	}
}

// history fills both tables with final rows, and the outbox with a backlog of a
// tenth.
const history = `INSERT INTO "cap_published"
  (id, version, name, status, due_at, owner, added_at, updated_at, expires_at, headers, body)
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?1 * 11 / 10)
  SELECT randomblob(16), 'v1', 'old', iif(i > ?1, 0, 2), iif(i > ?1, 1, NULL), iif(i > ?1, 99, NULL), 1, 1,
    iif(i > ?1, NULL, 9e18), x'', x'' FROM n;
INSERT INTO "cap_received" (id, version, group_name, subscriber, name, message_id, status, added_at, updated_at,
  expires_at, headers, body)
  SELECT id, version, 'g', 's', name, hex(id), 2, 1, 1, 9e18, x'', x'' FROM "cap_published" LIMIT ?1`

// recorded opens a store with its tables, whose statements are noted from now on.
func recorded(t *testing.T) (*sqltest.Recorder, *sql.DB, *gormstore.Store) {
	t.Helper()
	dsn := "file:" + filepath.Join(t.TempDir(), "cap.db") + "?_txlock=immediate&_busy_timeout=5000&_journal_mode=WAL"
	base, err := sql.Open(sqlite.DriverName, dsn)
	must(t, err)
	rec := &sqltest.Recorder{Connector: connector{base.Driver(), dsn}}
	must(t, base.Close())
	pool := sql.OpenDB(rec)
	t.Cleanup(func() { _ = pool.Close() })
	s := sqltest.OnGORM(t, sqlite.New(sqlite.Config{Conn: pool}), false)
	rec.Take()
	return rec, pool, s
}

// TestNoStatementScansATable: with much history, before and after an ANALYZE,
// every statement finds its rows through an index, and none sorts.
func TestNoStatementScansATable(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	rec, pool, s := recorded(t)
	sqltest.Exercise(t, s)
	sqltest.Exec(t, s, "UPDATE cap_received SET due_at = NULL, owner = NULL, expires_at = 9e18 WHERE seq > 0")
	heads(t, s, sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox))
	texts := rec.Take()
	operating(t, s)
	operator := rec.Take()
	if len(texts) < 25 {
		t.Fatalf("only %d statements were seen", len(texts))
	}
	_, err := pool.ExecContext(t.Context(), history, retained)
	must(t, err)
	checkPlans(t, pool, texts)
	checkOperatorPlans(t, pool, operator)
	_, err = pool.ExecContext(t.Context(), "ANALYZE")
	must(t, err)
	checkPlans(t, pool, texts)
	checkOperatorPlans(t, pool, operator)
}

// A scan of the heartbeats, or of what a statement has made itself, is well.
var (
	scans = regexp.MustCompile(`SCAN ("?cap_(published|received)|r\b)`)
	sorts = regexp.MustCompile(`USE TEMP B-TREE|SCAN .*AUTOMATIC`)
)

func checkPlans(t *testing.T, db *sql.DB, texts map[string][]any) {
	t.Helper()
	for text := range texts {
		word, _, _ := strings.Cut(text, " ")
		if !strings.Contains("SELECT WITH UPDATE DELETE INSERT", word) {
			continue
		}
		all := planOf(t, db, text)
		if scans.MatchString(all) || sorts.MatchString(all) {
			t.Errorf("plan of %s:\n  %s", text, all)
		}
	}
}

func planOf(t *testing.T, db *sql.DB, text string) string {
	t.Helper()
	rows, err := db.QueryContext(t.Context(), "EXPLAIN QUERY PLAN "+text, make([]any, strings.Count(text, "?"))...)
	must(t, err)
	defer rows.Close()
	var plan []string
	for rows.Next() {
		var id, parent, unused int
		var detail string
		must(t, rows.Scan(&id, &parent, &unused, &detail))
		plan = append(plan, detail)
	}
	must(t, rows.Err())
	return strings.Join(plan, "\n  ")
}

type connector struct {
	base driver.Driver
	dsn  string
}

func (c connector) Driver() driver.Driver                        { return c.base }
func (c connector) Connect(context.Context) (driver.Conn, error) { return c.base.Open(c.dsn) }

// operating runs each query of an operator.
func operating(t *testing.T, s *gormstore.Store) {
	t.Helper()
	id := sqltest.Incoming("1").ID
	for _, b := range []storage.Box{storage.Outbox, storage.Inbox} {
		for _, f := range sqltest.Filters(b, id) {
			for _, oldest := range []bool{false, true} {
				_, err := s.List(t.Context(), f, storage.Page{Limit: 3, Oldest: oldest, Content: true})
				must(t, err)
			}
		}
		for _, v := range []string{"", sqltest.Version} {
			_, err := s.Count(t.Context(), storage.CountQuery{Box: b, Version: v, Most: 10})
			must(t, err)
		}
		_, err := s.BlockedKeys(t.Context(), b, "", 10, 10)
		must(t, err)
		for a := storage.Requeue; a <= storage.Delete; a++ {
			_, err := s.Change(t.Context(), a, storage.Filter{Box: b, IDs: []storage.ID{id}, States: []storage.State{storage.StateFailed}})
			must(t, err)
		}
	}
}

// scanned: what an operator looks at is bounded, so all may be in order of an
// index from its start, but no table without a bound.
var scanned = regexp.MustCompile(`(?m)^\s*SCAN ("?cap_(published|received)"?|r)( USING (COVERING )?INDEX \S+_(due|expiry|key))?$`)

func checkOperatorPlans(t *testing.T, pool *sql.DB, texts map[string][]any) {
	t.Helper()
	for text := range texts {
		if !regexp.MustCompile(`^(SELECT|WITH|UPDATE|DELETE)`).MatchString(text) {
			continue
		}
		plan := planOf(t, pool, text)
		if strings.Contains(plan, "TERMS OF ORDER BY") {
			t.Errorf("a part of an index is sorted by %s:\n  %s", text, plan)
		}
		for _, line := range scanned.FindAllStringSubmatch(plan, -1) {
			if line[3] == "" {
				t.Errorf("plan of %s:\n  %s", text, plan)
			}
		}
	}
}

func TestALargeBacklogIsListedWithoutTheHistory(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rec, pool, s := recorded(t)
	const fill = `INSERT INTO cap_published (id, version, name, ordering_key, status, due_at, expires_at, added_at, updated_at, headers, body)
		WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)
		SELECT randomblob(16), 'v1', CAST(i AS TEXT), iif(i % 2, NULL, x'6b'), iif(waits, 0, 2), iif(waits, 1, NULL), iif(waits, NULL, 9e18), 1, 1, x'', x''
		FROM (SELECT i, ` + sqltest.InBacklog + ` AS waits FROM n)`
	_, err := pool.ExecContext(t.Context(), fill, sqltest.BacklogRows)
	must(t, err)
	sqltest.ListsLargeBacklog(t, s)
	checkOperatorPlans(t, pool, rec.Take())
}

func TestMessageIsFoundAmongManyTopics(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	rec, pool, s := recorded(t)
	const fill = `INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, status, added_at, updated_at, expires_at, headers, body)
		WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?)
		SELECT randomblob(16), 'v1', 'g', 's', i % 1000, i, 2, 1, 1, 9e18, x'', x'' FROM n`
	_, err := pool.ExecContext(t.Context(), fill, sqltest.ManyRows)
	must(t, err)
	sqltest.FindsMessagesAtOnce(t, s)
	statements := rec.Take()
	checkOperatorPlans(t, pool, statements)
	for text := range statements {
		// A search for only the scope reads all entries of the scope before.
		if plan := planOf(t, pool, text); strings.Contains(text, "RECURSIVE q") && strings.Count(plan, "name,message_id)>") != 2 {
			t.Errorf("plan of %s:\n  %s", text, plan)
		}
	}
}

// Without statistics, SQLite expects fewer rows of a version than of a list of ids.
func TestRowsAreFoundByTheirIDsAndNotByTheirVersion(t *testing.T) {
	t.Parallel()
	rec, pool, s := recorded(t)
	member := sqltest.Join(t, s, storage.Inbox)
	f := storage.Filter{Box: storage.Inbox, Version: sqltest.Version}
	for n := range 100 {
		row := sqltest.Incoming(strconv.Itoa(n))
		row.Shared = true
		_, err := member.Accept(t.Context(), row)
		must(t, err)
		f.IDs = append(f.IDs, row.ID)
	}
	rec.Take()
	_, err := member.TakeOver(t.Context(), storage.Query{IDs: f.IDs})
	must(t, err)
	_, err = s.Control(t.Context(), storage.GiveUp, f, time.Hour)
	must(t, err)
	_, err = s.Change(t.Context(), storage.Delete, f)
	must(t, err)
	checked := 0
	for text := range rec.Take() {
		if !strings.Contains(text, " id IN (") {
			continue
		}
		checked++
		if plan := planOf(t, pool, text); strings.Contains(plan, "(version=?") {
			t.Errorf("%.100s:\n%s", text, plan)
		}
	}
	if checked < 3 {
		t.Errorf("only %d statements were seen", checked)
	}
}
