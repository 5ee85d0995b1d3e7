package drivers

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// A restarted sequence stands for a switch to a logical replica, which does not copy sequences.
func restartSequences(t *testing.T, s site) {
	t.Helper()
	exec(t, s.db, "ALTER TABLE cap_published ALTER seq RESTART", "ALTER TABLE cap_received ALTER seq RESTART")
}

func TestRunningStoreAdvancesItsSequences(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		ctx, s := t.Context(), d.site(t)
		m, err := s.Join(ctx, instance(storage.Inbox))
		must(t, err)
		for _, table := range []string{"cap_published", "cap_received"} {
			exec(t, s.db, "ALTER TABLE "+table+" ALTER seq RESTART WITH 1000000") // failed inserts alone must not get past the rows
		}
		insert := func() {
			must(t, s.publish(t, records("t", 5)...))
			_, err := m.Accept(ctx, records("t", 5)...)
			must(t, err)
		}
		insert()
		restartSequences(t, s)
		must(t, s.Check(ctx))
		insert()
		s.wantRows(t, "cap_published WHERE seq >= 1000000", 10)
		s.wantRows(t, "cap_received WHERE seq >= 1000000", 10)

		// Without a health check, the first collision starts the repair.
		exec(t, s.db, "ALTER TABLE cap_published ALTER seq RESTART WITH 1000000")
		if err := s.publish(t, records("t", 1)...); err == nil || !strings.Contains(err.Error(), "behind the rows") {
			t.Errorf("a collision: %v", err)
		}
		testwait.Eventually(t, "the sequence is advanced", func() bool { return s.count(t, "cap_published_seq_seq WHERE last_value >= 1000009") == 1 })
		insert()
	}, pgxDriver, libpq)
}

// The rows with the lowest seq have expired, so nothing collides.
func TestKeyKeepsItsOrderOnAReplica(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		ctx, s := t.Context(), d.site(t)
		exec(t, s.db, "ALTER TABLE cap_published ALTER seq RESTART WITH 1000", "ALTER TABLE cap_received ALTER seq RESTART WITH 1000")
		m, err := s.Join(ctx, instance(storage.Inbox))
		must(t, err)
		for _, topic := range []string{"first", "second"} {
			recs := records(topic, 1)
			recs[0].Key = "k"
			testwait.Eventually(t, "it is published", func() bool { return s.publish(t, recs...) == nil })
			testwait.Eventually(t, "it is received", func() bool { _, err := m.Accept(ctx, recs...); return err == nil })
			restartSequences(t, s)
			exec(t, s.db, "SELECT pg_sleep(0.1)") // a switch takes at least this long
		}
		s.wantRows(t, "cap_published WHERE name = 'second' AND seq > 1000", 1)
		s.wantRows(t, "cap_received WHERE name = 'second' AND seq > 1000", 1)
	}, pgxDriver, libpq)
}

func TestRunningStoreNamesTheStatementThatItMayNotRun(t *testing.T) {
	t.Parallel()
	ctx, s := t.Context(), pgxDriver.site(t)
	limited := site{Store: pgxDriver.store(t, pgxDriver.pool(t, s.role(t, "SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public")))}
	must(t, limited.Migrate(ctx))
	must(t, limited.publish(t, records("t", 50)...))
	restartSequences(t, s)
	var err error
	for range 2 {
		err = limited.Check(ctx)
		wantSchemaError(t, err, "SELECT setval")
	}
	_, statement, _ := strings.Cut(fmt.Sprint(err), "have its owner run ")
	exec(t, s.db, statement)
	must(t, limited.Check(ctx))
	must(t, limited.publish(t, records("t", 1)...))
}

func TestOlderCopyIsMigratedOnJoining(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		ctx, s := t.Context(), d.site(t)
		steps, operator := s.count(t, "cap_migrations"), d.store(t, s.db)
		must(t, operator.MigrateDown(ctx, 1))
		_, err := s.Join(ctx, instance(storage.Outbox))
		must(t, err)
		s.wantRows(t, "cap_migrations", steps)

		// An empty database may be about to receive a dump.
		must(t, operator.MigrateDown(ctx, 0))
		if _, err := s.Join(ctx, instance(storage.Outbox)); err == nil {
			t.Error("it joined without tables")
		}
		wantSchemaError(t, s.Check(ctx), "migration 1, messages")
	}, pgxDriver, goMySQL, mattn)
}

// A restore creates the indexes last.
func TestNoRejoiningWithoutTheUniqueIndex(t *testing.T) {
	t.Parallel()
	ctx, s := t.Context(), pgxDriver.site(t)
	m, err := s.Join(ctx, instance(storage.Inbox))
	must(t, err)
	must(t, m.Leave(ctx))
	exec(t, s.db, "DROP INDEX cap_received_message")
	_, err = s.Join(ctx, instance(storage.Inbox))
	wantSchemaError(t, err, "cap_received has no unique index")
}
