package mysql_test

import (
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/internal/bridge/sagabatch"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// manyRows is the number of rows of each kind. The limits in this file are far below it.
const manyRows = 5000

// createNumbers makes the table n, with manyRows numbers from 0.
func createNumbers(t *testing.T, s *gormstore.Store) {
	t.Helper()
	sqltest.Exec(t, s, "CREATE TABLE n (i INT PRIMARY KEY)", fmt.Sprint(
		"INSERT INTO n WITH RECURSIVE c(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM c WHERE i < 99)",
		" SELECT 100 * a.i + b.i FROM c AS a JOIN c AS b WHERE 100 * a.i + b.i < ", manyRows))
}

// fillBoxes adds manyRows to both boxes for each list of status, due_at, expires_at and ordering_key.
func fillBoxes(t *testing.T, s *gormstore.Store, kinds ...string) {
	t.Helper()
	const columns = "id, version, name, added_at, updated_at, size, headers, body, status, due_at, expires_at, ordering_key"
	createNumbers(t, s)
	for k, kind := range kinds {
		sqltest.Exec(t, s, fmt.Sprintf("INSERT INTO cap_published (%s) SELECT UNHEX(LPAD(HEX(i + %d), 32, '0')), 'v1', 'old', 1, 1, 2, '{}', '', %s FROM n",
			columns, k*manyRows, kind))
	}
	sqltest.Exec(t, s, "INSERT INTO cap_received (group_name, subscriber, message_id, "+columns+") SELECT 'g', 's', HEX(id), "+columns+" FROM cap_published")
}

// errorOf drops the result of a call.
func errorOf[T any](_ T, err error) error { return err }

func TestCountCanSkipSucceededRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s, pool, _ := recorded(t, prepared)
	fillBoxes(t, s, "2, NULL, 9e18, NULL")
	q := storage.CountQuery{Box: storage.Inbox, Most: storage.MaxCount, SkipSucceeded: true}
	reads(t, pool, "Count", manyRows/10, func() error { return errorOf(s.Count(t.Context(), q)) })
	q.SkipSucceeded = false
	counts, err := s.Count(t.Context(), q)
	must(t, err)
	if got := counts.States[storage.StateSucceeded-1]; got.Rows != manyRows || got.More {
		t.Errorf("succeeded: %+v, want %d", got, manyRows)
	}
}

func TestFailuresAreCountedWithoutReadingAllGivenUpRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s, pool, _ := recorded(t, prepared)
	fillBoxes(t, s, "3, NULL, 2e15, NULL")
	sqltest.Exec(t, s, "UPDATE cap_received SET last_error = '"+storage.GivenUpError+"'")
	q := storage.CountQuery{Box: storage.Inbox, Most: 20, SkipSucceeded: true, SkipWithdrawn: true}
	reads(t, pool, "Count", manyRows/10, func() error { return errorOf(s.Count(t.Context(), q)) })
}

// Every index has many rows here, so a sort shows in whichever one a statement uses.
func TestLargeBacklogsAreNotRead(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onBothPools(t, func(t *testing.T, params string) {
		t.Helper()
		s, pool, rec := recorded(t, params)
		fillBoxes(t, s, "2, NULL, 1, NULL", "3, NULL, 9e18, NULL", "1, 4e15, NULL, NULL", "0, 1, NULL, NULL", "0, 1, NULL, CONCAT('k', i % 5)")
		for range 2 {
			for _, b := range []storage.Box{storage.Outbox, storage.Inbox} {
				operatorSkipsBacklog(t, s, pool, b)
				engineSkipsBacklog(t, s, pool, b)
			}
			checkPlans(t, pool, rec.Take())
			sqltest.Exec(t, s, "ANALYZE TABLE cap_published, cap_received")
		}
	})
}

func operatorSkipsBacklog(t *testing.T, s *gormstore.Store, pool *sql.DB, b storage.Box) {
	t.Helper()
	ctx := t.Context()
	one := storage.Filter{Box: b, IDs: []storage.ID{{15: 200}}}
	scope := storage.InboxScope{Version: sqltest.Version, Group: "g", Subscriber: "s", Topic: "old"}
	for name, call := range map[string]func() error{
		"Count": func() error { return errorOf(s.Count(ctx, storage.CountQuery{Box: b, Most: 10})) },
		"Count of a version": func() error {
			return errorOf(s.Count(ctx, storage.CountQuery{Box: b, Version: sqltest.Version, Most: 10}))
		},
		"BlockedKeys":  func() error { return errorOf(s.BlockedKeys(ctx, b, "", 10, 10)) },
		"Waiting":      func() error { return errorOf(s.Waiting(ctx, b, sqltest.Version, 10)) },
		"Versions":     func() error { return errorOf(s.Versions(ctx, b, 10)) },
		"Subscribers":  func() error { return errorOf(s.Subscribers(ctx, sqltest.Version, "g")) },
		"FindFailed":   func() error { return errorOf(s.FindFailed(ctx, scope, []string{"a", "b"})) },
		"FindReceived": func() error { return errorOf(s.FindReceived(ctx, scope, []string{"a", "b"})) },
		"Erase":        func() error { return errorOf(s.Control(ctx, storage.Erase, one, time.Hour)) },
		"Purge":        func() error { return errorOf(s.Purge(ctx, storage.Purge{Box: b, Version: sqltest.Version, Limit: 10})) },
	} {
		reads(t, pool, fmt.Sprint(name, " in ", b), 500, call)
	}
	// A listing may read a bounded window, so only its plans are checked.
	for _, f := range append(sqltest.Filters(b, one.IDs[0]), storage.Filter{Box: b, Key: "k1"}, storage.Filter{Box: b, ErrorText: "no"}) {
		must(t, errorOf(s.List(ctx, f, storage.Page{Limit: 3})))
	}
}

func engineSkipsBacklog(t *testing.T, s *gormstore.Store, pool *sql.DB, b storage.Box) {
	t.Helper()
	ctx := t.Context()
	m := sqltest.Join(t, s, b)
	q := sqltest.OutboxQuery(10)
	if b == storage.Inbox {
		q = sqltest.InboxQuery(10)
	}
	reads(t, pool, fmt.Sprint("the polls of ", b), 500, func() error {
		err := errorOf(m.TakeOver(t.Context(), q))
		sqltest.Due(t, m, q)
		sqltest.Glance(t, m, storage.GlanceQuery{Lanes: q.Lanes, Keys: q.Lanes})
		return err
	})
	for _, heads := range []storage.HeadQuery{{Limit: 5}, {Limit: 5, DueWithin: time.Second}, {Keys: []string{"k1"}}, {Keys: []string{"k1", "k2"}, Depth: 4}} {
		heads.Group = q.Lanes[0].Group
		heads.Subscriber = q.Lanes[0].Subscriber
		reads(t, pool, fmt.Sprintf("%+v in %s", heads, b), 200, func() error { return errorOf(m.Heads(ctx, heads)) })
	}
}

func TestSagasTimersAndMetadataReadFewRows(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onBothPools(t, func(t *testing.T, params string) {
		t.Helper()
		s, pool, _ := recorded(t, params)
		must(t, errors.Join(s.MigrateSagas(t.Context()), s.MigrateSchedules(t.Context())))
		fillBoxes(t, s, "1, 4e15, NULL, NULL")
		sqltest.Exec(t, s,
			"INSERT INTO cap_sagas SELECT 'order', i, LPAD(i, 9, '0'), 'd', IF(i < 10, 'running', 'done'), IF(i < 10, 1, NULL), IF(i < 10, NULL, i), '{}' FROM n",
			"INSERT INTO cap_schedules SELECT 1, seq, 0, IF(seq > 1000, 1, 4e15), id, NULL FROM cap_published",
			"INSERT INTO cap_bus_metadata SELECT 'audit', i, 4e15, '{}' FROM n",
			"ANALYZE TABLE cap_sagas, cap_schedules, cap_bus_metadata")
		for name, call := range callsOnOtherTables(t, s) {
			reads(t, pool, name, 100, call)
		}
	})
}

func callsOnOtherTables(t *testing.T, s *gormstore.Store) map[string]func() error {
	t.Helper()
	ctx := t.Context()
	inTx := func(f func(storage.Tx) error) func() error {
		return func() error {
			tx, err := s.Begin(ctx)
			must(t, err)
			return errors.Join(f(tx), tx.Rollback())
		}
	}
	sagas := func(q storage.SagaQuery) func() error {
		q.Name = "order"
		q.Limit = 5
		return func() error { return errorOf(s.Sagas(ctx, q)) }
	}
	saga := storage.SagaRecord{Name: "order", ID: "7", Status: "done", Content: []byte("{}")}
	return map[string]func() error{
		"a saga":            sagas(storage.SagaQuery{SagaKey: saga.SagaKey}),
		"sagas by status":   sagas(storage.SagaQuery{Status: "done"}),
		"their second page": sagas(storage.SagaQuery{Status: "done", BeforeRun: "000002500"}),
		"overdue sagas":     sagas(storage.SagaQuery{DueBy: time.Now()}),
		"SagaDefinitions":   func() error { return errorOf(s.SagaDefinitions(ctx, "order", "running")) },
		"PurgeSagas":        func() error { return errorOf(s.PurgeSagas(ctx, 5)) },
		"LockSaga":          inTx(func(tx storage.Tx) error { return errorOf(s.LockSaga(ctx, tx, saga.SagaKey)) }),
		"LockSagas": inTx(func(tx storage.Tx) error {
			return errorOf(builtin.SagaBatches(s).LockSagas(ctx, tx, "order", []string{"1", "2"}, sagabatch.Wait))
		}),
		"UpdateSaga": inTx(func(tx storage.Tx) error { return s.UpdateSaga(ctx, tx, saga) }),

		"SetTimer": inTx(func(tx storage.Tx) error {
			return errors.Join(s.LockTimer(ctx, tx.Value(), "7"), errorOf(s.SetTimer(ctx, tx.Value(), "7", nil)))
		}),
		"CancelDelayed":    inTx(func(tx storage.Tx) error { return errorOf(s.CancelDelayed(ctx, tx.Value(), storage.ID{15: 9})) }),
		"TimerMessage":     func() error { return errorOf(s.TimerMessage(ctx, "7")) },
		"ArchivedSchedule": func() error { return errorOf(s.ArchivedSchedule(ctx, "7")) },
		"PurgeSchedules":   func() error { return errorOf(s.PurgeSchedules(ctx, 5)) },
		"Schedules": func() error {
			_, _, err := s.Schedules(ctx)
			return err
		},

		"Entries":       func() error { return errorOf(s.Entries(ctx, storage.EntryQuery{Kind: "audit", Limit: 5})) },
		"older entries": func() error { return errorOf(s.Entries(ctx, storage.EntryQuery{Kind: "audit", Before: "3", Limit: 5})) },
		"FindEntries":   func() error { return errorOf(s.FindEntries(ctx, "audit", []string{"1", "2"})) },
		"DeleteEntry":   func() error { return s.DeleteEntry(ctx, "audit", "3") },
		"Purge": func() error {
			return errorOf(s.Purge(ctx, storage.Purge{Box: storage.Inbox, Version: sqltest.Version, Limit: 5}))
		},
	}
}

func TestALargeBacklogIsListedWithoutTheHistory(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s, pool, rec := recorded(t, prepared)
	createNumbers(t, s)
	sqltest.Exec(t, s, fmt.Sprintf(`INSERT INTO cap_published (id, version, name, ordering_key, status, due_at, expires_at, added_at, updated_at, size, headers, body)
		SELECT UNHEX(LPAD(HEX(i), 32, '0')), 'v1', i, IF(i MOD 2, NULL, 'k'), IF(%[1]s, 0, 2), IF(%[1]s, 1, NULL), IF(%[1]s, NULL, 9e18), 1, 1, 0, '', ''
		FROM (SELECT a.i * %[2]d + b.i + 1 AS i FROM n AS a JOIN n AS b WHERE a.i < %[3]d) AS numbers ORDER BY i`,
		sqltest.InBacklog, manyRows, sqltest.BacklogRows/manyRows))
	rec.Take()
	sqltest.ListsLargeBacklog(t, s)
	checkPlans(t, pool, rec.Take())
}

func TestMessageIsFoundAmongManyTopics(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onBothPools(t, func(t *testing.T, params string) {
		t.Helper()
		for _, topics := range []int{3, 350} {
			s, pool, _ := recorded(t, params)
			createNumbers(t, s)
			sqltest.Exec(t, s, fmt.Sprintf(`INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, status, added_at, updated_at, expires_at, size, headers, body)
				SELECT UNHEX(LPAD(k, 32, '0')), 'v1', 'g', 's', k %% %d, k, 2, 1, 1, 9e18, 2, '{}', ''
				FROM (SELECT 5 * a.i + b.i + 1 AS k FROM n AS a JOIN n AS b WHERE b.i < 5) AS c WHERE k <= %d ORDER BY k`, topics, sqltest.ManyRows),
				"ANALYZE TABLE cap_received")
			reads(t, pool, fmt.Sprint(topics, " topics"), sqltest.ManyRows/2, func() error {
				sqltest.FindsMessagesAtOnce(t, s)
				return nil
			})
		}
	})
}
