package postgres_test

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

// retained is the history of the tests: a fraction of what a service has, enough
// for the planner to prefer the wrong plans.
const retained = 40_000

// history fills both tables with final rows, and a backlog of a fifth, half of
// it without an owner, and half of it with one of 500 keys.
var history = []string{ //nolint:gochecknoglobals // texts
	`INSERT INTO cap_published (id, version, name, ordering_key, status, due_at, owner, added_at, updated_at, expires_at, headers, body)
	SELECT gen_random_uuid(), 'v1', 'old', CASE WHEN i > $1::int AND i % 4 < 2 THEN ('k' || i % 500)::bytea END, CASE WHEN i > $1::int THEN 0 ELSE 2 END,
	CASE WHEN i > $1 THEN now() - i * interval '1 ms' END, CASE WHEN i > $1 AND i % 2 = 0 THEN 99 END, now(), now(),
	CASE WHEN i <= $1 THEN now() + i * interval '1 s' END, '{}', '{}' FROM generate_series(1, $1 * 12 / 10) AS i`,
	`INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, ordering_key, status, due_at, owner, added_at,
	updated_at, expires_at, headers, body)
	SELECT id, version, 'g', 's', name, id::text::bytea, ordering_key, status, due_at, owner, added_at, added_at, expires_at, '{}', '{}'
	FROM cap_published LIMIT $1 * 12 / 10`,
}

// grown makes a store whose tables have grown since they were empty, without an ANALYZE; it
// returns the statements that the store runs.
func grown(t *testing.T) (*gormstore.Store, *pgx.Conn, []statement) {
	t.Helper()
	dsn := newDatabase(t)
	rec := &recorder{}
	s := onPool(t, dsn, unprepared(), rec.trace)
	must(t, s.Migrate(t.Context()))
	rec.taken()
	many := slices.Repeat(sqltest.InboxQuery(1).Lanes, 256) // their estimated cost must not trigger JIT compilation
	in := sqltest.Join(t, s, storage.Inbox)
	sqltest.Glance(t, in, storage.GlanceQuery{Lanes: many, Keys: many})
	if _, err := in.TakeOver(t.Context(), storage.Query{Lanes: many}); err != nil {
		t.Fatal(err)
	}
	sqltest.Exercise(t, s)
	var list []statement
	texts := make(map[string]bool)
	for _, q := range rec.taken() {
		if !strings.HasSuffix(q.text, " LIMIT 0") && strings.Contains("SELECT WITH UPDATE DELETE INSERT", q.word()) && !texts[q.text] {
			texts[q.text] = true
			list = append(list, q)
		}
	}
	if len(list) < 22 {
		t.Fatalf("only %d statements were seen", len(list))
	}
	conn, err := pgx.Connect(t.Context(), dsn)
	must(t, err)
	t.Cleanup(func() { must(t, conn.Close(context.WithoutCancel(t.Context()))) })
	// As on a server where autovacuum comes too late.
	for _, table := range []string{"cap_published", "cap_received"} {
		_, err = conn.Exec(t.Context(), `ALTER TABLE `+table+` SET (autovacuum_enabled = false)`)
		must(t, err)
	}
	for _, q := range history {
		_, err = conn.Exec(t.Context(), q, retained)
		must(t, err)
	}
	return s, conn, list
}

// TestNoStatementScansATable: with much history, before and after an ANALYZE,
// every statement finds its rows through an index, and none sorts a table.
func TestNoStatementScansATable(t *testing.T) {
	t.Parallel()
	_, conn, list := grown(t)
	checkPlans(t, conn, list, "never analyzed")
	_, err := conn.Exec(t.Context(), `ANALYZE`)
	must(t, err)
	checkPlans(t, conn, list, "analyzed")
	// All rows without an owner are final now: the planner knows that most have
	// none, not that there is nothing to find among them.
	_, err = conn.Exec(t.Context(), `DELETE FROM cap_published WHERE due_at IS NOT NULL`)
	must(t, err)
	_, err = conn.Exec(t.Context(), `DELETE FROM cap_received WHERE due_at IS NOT NULL`)
	must(t, err)
	_, err = conn.Exec(t.Context(), `ANALYZE`)
	must(t, err)
	checkPlans(t, conn, list, "analyzed without a backlog")
}

// These plans are cached, so one that is made for a tiny table must suit any other.
func TestCachedPlansUseTheIndexOfATinyTable(t *testing.T) {
	t.Parallel()
	dsn, rec := newDatabase(t), &recorder{}
	s := onPool(t, dsn, unprepared(), rec.trace)
	must(t, s.Migrate(t.Context()))
	must(t, s.MigrateSagas(t.Context()))
	conn, err := pgx.Connect(t.Context(), dsn)
	must(t, err)
	t.Cleanup(func() { must(t, conn.Close(context.WithoutCancel(t.Context()))) })
	wantIndex := func(index string, do func()) {
		t.Helper()
		rec.taken()
		do()
		var plans string
		for _, q := range rec.taken() {
			if strings.Contains(q.text, "cap_") && !strings.HasPrefix(q.text, "LOCK") {
				plans += planOf(t, conn, q) + "\n"
			}
		}
		if !strings.Contains(plans, "Index Scan using "+index) {
			t.Errorf("%s is not used:\n%s", index, plans)
		}
	}
	out, in := sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)
	for range 2 { // with no row, and with one
		sqltest.Exec(t, s, `VACUUM ANALYZE cap_published, cap_received, cap_sagas`)
		wantIndex("cap_published_id_key", func() { sqltest.Due(t, out, storage.Query{IDs: []storage.ID{{1}}}) })
		sqltest.Publish(t, s, sqltest.Outgoing(0))
	}

	row, saga := sqltest.Incoming("m"), storage.SagaRecord{Name: "n", ID: "1", Content: []byte("{}")}
	_, err = in.Accept(t.Context(), row)
	must(t, err)
	tx, err := s.Begin(t.Context())
	must(t, err)
	defer func() { must(t, tx.Rollback()) }()
	_, err = s.InsertSaga(t.Context(), tx.Value(), saga)
	must(t, err)
	wantIndex("cap_sagas_pkey", func() { must(t, s.UpdateSaga(t.Context(), tx, saga)) })
	wantIndex("cap_received_id_key", func() { must(t, tx.Settle(t.Context(), in, storage.Outcome{ID: row.ID, Kind: storage.Succeed})) })
}

// A scan of the heartbeats, or of what a statement has made itself, is well. So
// is a sort of those, and of rows found by their keys.
var sorts = regexp.MustCompile(`Sort Key:.*(due_at|expires_at|owner|subscriber)`)

var scans = regexp.MustCompile(`Seq Scan on cap_(published|received)|Bitmap Index Scan on cap_(published|received)_(due|expiry|key|unmatched|held)|JIT`)

func checkPlans(t *testing.T, conn *pgx.Conn, list []statement, state string) {
	t.Helper()
	for _, q := range list {
		if plan := planOf(t, conn, q); scans.MatchString(plan) || sorts.MatchString(plan) {
			t.Errorf("%s, plan of %s:\n%s", state, q.text, plan)
		}
	}
}

func planOf(t *testing.T, conn *pgx.Conn, q statement) string {
	t.Helper()
	rows, err := conn.Query(t.Context(), "EXPLAIN "+q.text, append([]any{pgx.QueryExecModeExec}, q.args...)...)
	must(t, err)
	plan, err := pgx.CollectRows(rows, pgx.RowTo[string])
	must(t, err)
	return strings.Join(plan, "\n")
}

// blocked fills both tables with due rows of one key, whose first one waits, and
// with the first rows of many other keys.
const blocked = `INSERT INTO cap_published
  (id, version, name, ordering_key, status, due_at, owner, added_at, updated_at, headers, body)
  SELECT gen_random_uuid(), 'v1', 'old', 'blocked', 0, CASE WHEN i = 1 THEN now() + interval '1 day' ELSE now() END, ?::bigint, now(), now(), '', ''
  FROM generate_series(1, 20000) AS i`

const blockedRows = 20_000

const blockedInbox = `INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, ordering_key, status, due_at, owner,
  added_at, updated_at, headers, body)
  SELECT id, version, 'g', 's', name, uuid_send(id), ordering_key, status, due_at, ?::bigint, now(), now(), '', ''
  FROM cap_published ORDER BY seq`

// TestBlockedKeyDoesNotSlowPolls: with many due rows of one key behind one that waits, no
// poll reads them, before and after an ANALYZE. The server counts the rows that polls have
// read; timings are unreliable on a busy machine.
func TestBlockedKeyDoesNotSlowPolls(t *testing.T) {
	t.Parallel()
	s := newStore(t, postgres.Config{MaxConns: 1}) // statistics are flushed by session
	db := s.DB().WithContext(t.Context())
	owner, inOwner := sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)
	must(t, db.Exec(blocked, owner.Number()).Error)
	must(t, db.Exec(blockedInbox, inOwner.Number()).Error)
	for _, analyzed := range []bool{false, true} {
		if analyzed {
			must(t, db.Exec("ANALYZE").Error)
		}
		scans, read := rowsRead(t, s)
		polls := runPolls(t, owner, inOwner)
		now, nowRead := rowsRead(t, s)
		if now < scans+polls {
			t.Fatalf("the server has counted %d scans of %d", now-scans, polls)
		}
		if n := nowRead - read; n > 100*polls {
			t.Errorf("%d polls have read %d rows with %d of a blocked key (analyzed: %t)", polls, n, blockedRows, analyzed)
		}
	}
}

// rowsRead returns how many scans there were of both tables, and what they read.
func rowsRead(t *testing.T, s *gormstore.Store) (scans, read int) {
	t.Helper()
	sqltest.Exec(t, s, `SELECT pg_stat_force_next_flush()`, `SELECT 1`)
	row := s.DB().WithContext(t.Context()).Raw(`SELECT
		(SELECT coalesce(sum(idx_scan), 0) FROM pg_stat_user_indexes WHERE relname IN ('cap_published', 'cap_received')),
		(SELECT coalesce(sum(idx_tup_read), 0) FROM pg_stat_user_indexes WHERE relname IN ('cap_published', 'cap_received')) +
		(SELECT coalesce(sum(seq_tup_read), 0) FROM pg_stat_user_tables WHERE relname IN ('cap_published', 'cap_received'))`).Row()
	must(t, row.Scan(&scans, &read))
	return scans, read
}

// runPolls runs every kind of poll, and returns how many it ran.
func runPolls(t *testing.T, members ...storage.Member) (polls int) {
	t.Helper()
	for range 5 {
		for i, m := range members {
			q, h := storage.Query{Lanes: []storage.Lane{{Limit: 100}}}, storage.HeadQuery{Limit: 100}
			if i == 1 {
				q.Lanes[0].Group, q.Lanes[0].Subscriber, h.Group, h.Subscriber = "g", "s", "g", "s"
			}
			_, _, err := m.Due(t.Context(), q)
			must(t, err)
			_, err = m.TakeOver(t.Context(), q)
			must(t, err)
			heads, err := m.Heads(t.Context(), h)
			must(t, err)
			if len(heads) != 1 || heads[0].Key != "blocked" || heads[0].DueIn < time.Hour {
				t.Errorf("heads: %+v", heads)
			}
			h.Keys = []string{"blocked", "other"}
			_, err = m.Heads(t.Context(), h)
			must(t, err)
			polls += 4
		}
	}
	return polls
}

// A bitmap scan reads its whole index before the limit applies, and leaves the entries of
// completed rows for the next scan to read again.
func TestOperatorsReadIndexesInOrder(t *testing.T) {
	t.Parallel()
	_, conn, _ := grown(t)
	rec := &recorder{}
	s := onPool(t, conn.Config().ConnString(), unprepared(), rec.trace)
	sqltest.Exec(t, s, `UPDATE cap_received SET status = 3, last_error = '`+storage.GivenUpError+`' WHERE seq <= 5000 AND status = 2`)
	rec.taken()
	for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
		for _, version := range []string{"", "v1"} {
			_, err := s.Count(t.Context(), storage.CountQuery{Box: box, Version: version, Most: 10_000, MostOthers: 1000, SkipWithdrawn: true})
			must(t, err)
			_, err = s.Count(t.Context(), storage.CountQuery{Box: box, Version: version, Most: 10_000})
			must(t, err)
			for state := storage.StateScheduled; state <= storage.StateSucceeded; state++ {
				_, err = s.List(t.Context(), storage.Filter{Box: box, Version: version, States: []storage.State{state}, Topic: "none"}, storage.Page{Limit: 1})
				must(t, err)
			}
		}
	}
	_, err := s.List(t.Context(), storage.Filter{Box: storage.Inbox, MessageID: "none"}, storage.Page{Limit: 1})
	must(t, err)
	list := rec.taken()
	checkPlans(t, conn, list, "never analyzed")
	_, err = conn.Exec(t.Context(), `ANALYZE`)
	must(t, err)
	checkPlans(t, conn, list, "analyzed")
}

// The statement sorts, but only what it has read from the index of keys up to its limit.
func TestBlockedKeysAreReadFromTheirIndex(t *testing.T) {
	t.Parallel()
	_, conn, _ := grown(t)
	rec := &recorder{}
	s := onPool(t, conn.Config().ConnString(), unprepared(), rec.trace)
	limited := regexp.MustCompile(`Result .*\n +->  Index Scan using cap_\w+_key `) // below the limit and its InitPlan
	for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
		_, err := s.BlockedKeys(t.Context(), box, "", storage.MaxCount, 10)
		must(t, err)
		list := rec.taken()
		if plan := planOf(t, conn, list[len(list)-1]); scans.MatchString(plan) || !limited.MatchString(plan) {
			t.Errorf("plan for %s:\n%s", box, plan)
		}
	}
}

func TestMessageIsFoundAmongManyTopics(t *testing.T) {
	t.Parallel()
	_, conn, _ := grown(t)
	s := onPool(t, conn.Config().ConnString(), unprepared())
	sqltest.Exec(t, s, "TRUNCATE cap_received", fmt.Sprintf(`INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, status, added_at, updated_at, expires_at, headers, body)
		SELECT gen_random_uuid(), 'v1', 'g', 's', i %% 1000, i::text::bytea, 2, now(), now(), now(), '{}', '' FROM generate_series(1, %d) AS i`, sqltest.ManyRows))
	sqltest.FindsMessagesAtOnce(t, s)
}

// Few subscriptions get a lookup for each key, and many get a scan of the index.
func TestHeadsOfSiblingsAreReadFromTheirIndex(t *testing.T) {
	t.Parallel()
	_, conn, _ := grown(t)
	rec := &recorder{}
	s := onPool(t, conn.Config().ConnString(), unprepared(), rec.trace)
	for _, change := range []string{`SELECT 1`, `ANALYZE`, `DELETE FROM cap_received WHERE due_at IS NOT NULL; ANALYZE`} {
		_, err := conn.Exec(t.Context(), change)
		must(t, err)
		for _, siblings := range []int{2, 40} {
			_, err := s.KeyHeads(t.Context(), sqltest.KeyHeadQuery(siblings, 20))
			must(t, err)
			list := rec.taken()
			if plan := planOf(t, conn, list[len(list)-1]); scans.MatchString(plan) || !strings.Contains(plan, "Scan using cap_received_key ") {
				t.Errorf("plan for %d siblings after %s:\n%s", siblings, change, plan)
			}
		}
	}
}
