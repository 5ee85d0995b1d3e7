package postgres_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

func TestManySubscriptionsArePolledInOneStatement(t *testing.T) {
	t.Parallel()
	rec := &recorder{}
	s := onPool(t, newDatabase(t), gormstore.Config{}, rec.trace)
	must(t, s.Migrate(t.Context()))
	loader := sqltest.Join(t, s, storage.Inbox).(storage.HeadLoader)
	for _, q := range []storage.HeadQuery{{Keys: []string{"a", "b"}}, {Limit: 10}} {
		rec.taken()
		heads, _, err := loader.LoadHeads(t.Context(), slices.Repeat([]storage.HeadQuery{q}, 200), 1<<20)
		must(t, err)
		if n := len(rec.taken()); n != 1 || len(heads) != 200 {
			t.Errorf("%d statements answered %d of 200 queries like %+v", n, len(heads), q)
		}
	}
}

func TestCachedPollByKeysReadsOnlyItsRowsAfterTheTableHasGrown(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]string{"never analyzed": `SELECT 1`, "analyzed while empty": `VACUUM ANALYZE cap_published, cap_received`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStore(t, postgres.Config{MaxConns: 1}) // plans and statistics belong to a connection
			sqltest.Exec(t, s, `ALTER TABLE cap_published SET (autovacuum_enabled = false)`, `ALTER TABLE cap_received SET (autovacuum_enabled = false)`, prepare)
			members := []storage.Member{sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)}
			for range 8 { // the server makes five plans before it keeps one
				pollKey(t, 0, members...)
			}
			if n := sqltest.Count(t, s, `SELECT count(*) FROM pg_prepared_statements WHERE generic_plans > 0 AND statement LIKE 'SELECT seq%ordering_key BETWEEN%'`); n != 2 {
				t.Fatalf("%d plans are cached, want one for each table", n)
			}
			addHistory(t, s, retained/4)
			_, before := rowsRead(t, s)
			pollKey(t, 2, members...)
			if _, after := rowsRead(t, s); after-before != 4 {
				t.Errorf("two polls for two rows each read %d rows", after-before)
			}
		})
	}
}

func TestPollsOnAPreparingPoolReadOnlyTheirRowsAfterTheTableHasGrown(t *testing.T) {
	t.Parallel()
	s := onPool(t, newDatabase(t), gormstore.Config{})
	must(t, s.Migrate(t.Context()))
	sqltest.Pool(t, s).SetMaxOpenConns(1)
	sqltest.Exec(t, s, `ALTER TABLE cap_published SET (autovacuum_enabled = false)`, `ALTER TABLE cap_received SET (autovacuum_enabled = false)`,
		`VACUUM ANALYZE cap_published, cap_received`)
	members := []storage.Member{sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)}
	idle := idlePolls(t, s)
	scan := func() {
		idle()
		for _, m := range members {
			_, err := m.Heads(t.Context(), storage.HeadQuery{Group: "g", Subscriber: "s", Limit: 10})
			must(t, err)
		}
	}
	for range 8 {
		scan()
	}
	addHistory(t, s, retained/4)
	_, before := rowsRead(t, s)
	scan()
	if _, after := rowsRead(t, s); after-before > 40 {
		t.Errorf("the idle polls and two pages of ten keys each read %d rows", after-before)
	}
}

func TestPollForLongKeyRunsIsNotJITCompiled(t *testing.T) {
	t.Parallel()
	rec := &recorder{}
	s := onPool(t, newDatabase(t), gormstore.Config{}, rec.trace)
	must(t, s.Migrate(t.Context()))
	addHistory(t, s, retained/4)
	sqltest.Exec(t, s, `UPDATE cap_published SET ordering_key = 'k', expires_at = NULL`, `ANALYZE cap_published`)
	m := sqltest.Join(t, s, storage.Outbox)
	for _, depth := range []int{1, 1000, 10_000} {
		rec.taken()
		_, err := m.Heads(t.Context(), storage.HeadQuery{Keys: []string{"none"}, Depth: depth})
		must(t, err)
		poll := rec.taken()[0]
		var plan []byte
		must(t, sqltest.Pool(t, s).QueryRowContext(t.Context(), `EXPLAIN (FORMAT JSON) `+poll.text, poll.args...).Scan(&plan))
		if strings.Contains(string(plan), `"JIT"`) {
			t.Errorf("a poll for %d rows is compiled", depth)
		}
	}
}

func TestPollByKeysIsNotPreparedBehindPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := strings.TrimSuffix(behindPgBouncer(t, "default_pool_size=1"), "&default_query_exec_mode=exec")
	s := open(t, dsn, postgres.Config{MaxConns: 1})
	must(t, s.Migrate(t.Context()))
	pollKey(t, 0, sqltest.Join(t, s, storage.Inbox))
	if sqltest.Count(t, s, `SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE 'SELECT seq%ordering_key BETWEEN%'`) > 0 {
		t.Error("the poll is prepared in a session that other clients share")
	}
}

// pollKey polls a key that has four rows in history.
func pollKey(t *testing.T, want int, members ...storage.Member) {
	t.Helper()
	for _, m := range members {
		heads, err := m.Heads(t.Context(), storage.HeadQuery{Group: "g", Subscriber: "s", Keys: []string{"k1"}, Depth: 2})
		must(t, err)
		if len(heads) != want {
			t.Fatalf("got %d rows, want %d", len(heads), want)
		}
	}
}
