package sqlqueue_test

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

func TestTwentyStartersOnAnEmptyDatabase(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		var all []*sqlqueue.Transport
		for range 20 {
			all = append(all, open(t, sqlqueue.Config{DSN: dsn, MaxConns: 1, RequestTimeout: wait})) // for one after another
		}
		inParallel(len(all), func(i int) {
			if err := all[i].Declare(t.Context(), source("g", 1)); err != nil {
				t.Errorf("starter %d: %v", i, err)
			}
		})
		if n := count(t, db(t, dsn), "cap_queue_groups"); n != 1 {
			t.Errorf("there are %d groups", n)
		}
	})
}

// An unprivileged user works on tables that another has made, with the rights that
// SetupSQL names.
func TestUnprivilegedUserUsesExistingTables(t *testing.T) {
	t.Parallel()
	dsn := postgres().newDatabase(t)
	role := newName()
	cfg := sqlqueue.Config{Driver: pgqueue.Driver(), DSN: with(t, dsn, "", "options=-crole="+role), Schema: `My-"` + "queue"}
	if err := sqlqueue.New(cfg).Validate(); err == nil {
		t.Error("a schema with a quote was not refused")
	}
	cfg.Schema = "My-Queue"
	run(t, dsn, `CREATE ROLE `+role, `CREATE SCHEMA "My-Queue"`, `REVOKE ALL ON SCHEMA public FROM PUBLIC`)
	t.Cleanup(func() { run(t, dsn, `DROP OWNED BY `+role, `DROP ROLE `+role) })
	wantError(t, open(t, cfg).Check(t.Context()), false, "")
	cfg.SkipSetup = true
	wantError(t, open(t, cfg).Check(t.Context()), false, "")
	run(t, dsn, sqlqueue.SetupSQL(cfg), sqlqueue.SetupSQL(cfg), `GRANT USAGE ON SCHEMA "My-Queue" TO `+role,
		`GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA "My-Queue" TO `+role)
	for _, skip := range []bool{false, true} {
		cfg.SkipSetup = skip
		roundTrip(t, open(t, cfg), "g")
	}
}

// A running consumer recreates its group, and the tables.
func TestDroppedGroupAndTablesAreRecreated(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g")
		in := receive(t, tr, source("g", 10))
		works := func() {
			testwait.Eventually(t, "a message is sent", func() bool { return tr.Send(t.Context(), messages("m", "a.b", 1))[0] == nil })
			in.ids(1)
			gone(t, db(t, dsn)) // so that no ack is what fails next
		}
		works()
		for _, table := range []string{"deliveries", "bindings", "receivers", "groups", "messages", "state"} {
			run(t, dsn, `DROP TABLE IF EXISTS cap_queue_`+table)
		}
		wantError(t, in.lost(), true, "cap_queue")
		works()
		must(t, tr.DropGroup(t.Context(), "g"))
		works()
	})
}

func TestVersionsAreIsolated(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		v1 := open(t, sqlqueue.Config{DSN: dsn})
		v2 := v1.ForVersion("v2")
		if v1.Traits().Destination == v2.Traits().Destination {
			t.Error("both versions have the same destination")
		}
		declare(t, v1, "g")
		wantUnroutable(t, v2, "a.b")
		one, two := receive(t, v1, source("g", 1)), receive(t, v2, source("g", 1))
		must(t, v2.(transport.Declarer).Declare(t.Context(), source("g", 1)))
		send(t, v1, newMessage("1", "a.b"))
		send(t, v2, newMessage("2", "a.b"))
		one.inOrder([]*transport.Message{newMessage("1", "a.b")})
		two.inOrder([]*transport.Message{newMessage("2", "a.b")})
	})
}

func TestUnbindAndDrop(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g", "h")
		must(t, tr.Unbind(t.Context(), "g", "a.#", "not.there"))
		send(t, tr, newMessage("1", "a.b"))
		d := db(t, dsn)
		if n := count(t, d, "cap_queue_deliveries"); n != 1 {
			t.Errorf("%d deliveries, only h takes the topic", n)
		}
		must(t, tr.DropGroup(t.Context(), "h"))
		for _, err := range []error{tr.DropGroup(t.Context(), "h"), tr.Unbind(t.Context(), "h", "a.#")} {
			if !errors.Is(err, sqlqueue.ErrNoGroup) || errors.Is(err, transport.ErrUnavailable) {
				t.Errorf("a group that is not there: %v, want ErrNoGroup", err)
			}
		}
		wantUnroutable(t, tr, "a.b")
	})
}

// An address that the server refuses is no fault of the messages, though the server
// calls it an invalid value, as it does with those of columns.
func TestRefusedAddressIsNotAMessageError(t *testing.T) {
	t.Parallel()
	dsn := postgres().newDatabase(t)
	wrong := with(t, dsn, "", "timezone=Mars")
	wantError(t, open(t, sqlqueue.Config{DSN: wrong}).Send(t.Context(), messages("1", "a.b", 1))[0], true, "")
}

// The error names the cause, and is not classified as an outage.
func TestPoolOfAnotherDriverIsRefused(t *testing.T) {
	t.Parallel()
	for given, k := range map[string]kind{"mysql": postgres(), "pgx": mariaDB()} {
		pool, err := sql.Open(given, "")
		must(t, err)
		t.Cleanup(func() { must(t, pool.Close()) })
		tr := open(t, sqlqueue.Config{Driver: k.driver, DB: pool})
		for _, err := range []error{tr.Check(t.Context()), tr.Declare(t.Context(), source("g", 1))} {
			wantError(t, err, false, "Config.DB was opened with the driver")
		}
	}
}
