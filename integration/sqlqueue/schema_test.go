package sqlqueue_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

const (
	publication = `CREATE PUBLICATION p FOR ALL TABLES`
	// firstRelease turns the tables into those of the first release. Package upgrade tests
	// the tables that the release itself creates.
	firstRelease = `ALTER TABLE cap_queue_state DROP CONSTRAINT cap_queue_state_pkey`
)

// pick returns the text for this kind of database.
func (k kind) pick(postgres, mysql string) string {
	if k.driver.Kind() == sqlqueue.MySQL {
		return mysql
	}
	return postgres
}

// wantError checks the class of an error and a part of its text.
func wantError(t *testing.T, err error, unavailable bool, text string) {
	t.Helper()
	if err == nil || errors.Is(err, transport.ErrRejected) || errors.Is(err, transport.ErrUnavailable) != unavailable ||
		!strings.Contains(err.Error(), text) {
		t.Errorf("got %v; want an error with %q, ErrUnavailable: %v", err, text, unavailable)
	}
}

// roundTrip sends one message to a group and receives it.
func roundTrip(t *testing.T, tr *sqlqueue.Transport, group string) {
	t.Helper()
	declare(t, tr, group)
	send(t, tr, newMessage("1", "a.b"))
	in := receive(t, tr, source(group, 1))
	in.ids(1)
	in.end()
}

// withoutDDL returns the DSN of a PostgreSQL role that may only read and write rows.
func withoutDDL(t *testing.T, dsn string) string {
	t.Helper()
	role := newName()
	run(t, dsn, `CREATE ROLE `+role, `GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO `+role)
	t.Cleanup(func() { run(t, dsn, `DROP OWNED BY `+role, `DROP ROLE `+role) })
	return with(t, dsn, "", "options=-crole="+role)
}

func TestTablesThatLoseOrReorderAreRefused(t *testing.T) {
	t.Parallel()
	for change, remedy := range map[string]string{
		"ALTER TABLE cap_queue_messages SET UNLOGGED":            "ALTER TABLE cap_queue_messages SET LOGGED",
		"ALTER TABLE cap_queue_deliveries SET UNLOGGED":          "ALTER TABLE cap_queue_deliveries SET LOGGED",
		"ALTER TABLE cap_queue_messages ALTER seq SET CACHE 100": "ALTER SEQUENCE cap_queue_messages_seq_seq CACHE 1",
	} {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			dsn := postgres().newDatabase(t)
			must(t, open(t, sqlqueue.Config{DSN: dsn}).Check(t.Context()))
			run(t, dsn, change)
			wantError(t, open(t, sqlqueue.Config{DSN: dsn}).Check(t.Context()), false, remedy)
			must(t, open(t, sqlqueue.Config{DSN: dsn, AllowLoss: true}).Check(t.Context()))
			run(t, dsn, remedy)
			roundTrip(t, open(t, sqlqueue.Config{DSN: dsn}), "g")
		})
	}
}

func TestEveryTableHasAPrimaryKey(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		dsn := k.newDatabase(t)
		run(t, dsn, k.pick(publication, "DO 0"))
		roundTrip(t, open(t, sqlqueue.Config{DSN: dsn}), "g")
		d, here := db(t, dsn), " WHERE table_schema = "+k.pick("'public'", "DATABASE()")
		keys := count(t, d, "information_schema.table_constraints"+here+" AND constraint_type = 'PRIMARY KEY'")
		if tables := count(t, d, "information_schema.tables"+here); keys != tables {
			t.Errorf("%d of %d tables have a primary key", keys, tables)
		}
	})
}

func TestPrimaryKeyMigration(t *testing.T) {
	t.Parallel()
	owner := sqlqueue.Config{Driver: postgres().driver, DSN: postgres().newDatabase(t), MaxConns: 1}
	dsn := owner.DSN
	run(t, dsn, sqlqueue.SetupSQL(owner), firstRelease)

	t.Log("a long transaction, such as a backup, does not prevent a start")
	backup, err := db(t, dsn).BeginTx(t.Context(), nil)
	must(t, err)
	number(t, backup, `SELECT count(*) FROM cap_queue_state`)
	roundTrip(t, open(t, owner), "g")
	must(t, backup.Rollback())

	t.Log("a role without DDL rights works as before, and gets the remedy once the key is needed")
	limited := open(t, sqlqueue.Config{DSN: withoutDDL(t, dsn)})
	roundTrip(t, limited, "h")
	run(t, dsn, publication)
	roundTrip(t, limited, "h")
	wantError(t, limited.Declare(t.Context(), source("i", 1)), false, "ADD PRIMARY KEY (generation)")
	run(t, dsn, sqlqueue.SetupSQL(owner))
	roundTrip(t, limited, "i")

	t.Log("concurrent starts migrate")
	run(t, dsn, firstRelease)
	inParallel(6, func(i int) {
		if err := open(t, owner).Declare(t.Context(), source(fmt.Sprint("new", i), 1)); err != nil {
			t.Error(err)
		}
	})
}

// truncateAll leaves what a dump without data restores: empty tables and new sequences.
func truncateAll(t *testing.T, k kind, dsn string) {
	t.Helper()
	tables := []string{
		"cap_queue_state", "cap_queue_messages", "cap_queue_deliveries", "cap_queue_bindings", "cap_queue_receivers", "cap_queue_groups",
	}
	d := db(t, dsn+k.pick("", "?multiStatements=true&foreign_key_checks=0"))
	testwait.Eventually(t, "TRUNCATE does not deadlock with a poll", func() bool {
		_, err := d.ExecContext(t.Context(), k.pick("TRUNCATE "+strings.Join(tables, ", ")+" RESTART IDENTITY",
			"LOCK TABLES "+strings.Join(tables, " WRITE, ")+" WRITE; TRUNCATE "+strings.Join(tables, "; TRUNCATE ")+"; UNLOCK TABLES"))
		return err == nil
	})
}

func TestEmptiedTables(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		declare(t, open(t, sqlqueue.Config{DSN: dsn}), "g")

		t.Log("before the start")
		truncateAll(t, k, dsn)
		tr := open(t, sqlqueue.Config{DSN: dsn, SkipSetup: true, Lease: 4 * time.Second})
		roundTrip(t, tr, "g")

		t.Log("while running: the first message that is accepted reaches every group")
		declare(t, tr, "h")
		g, h := receive(t, tr, source("g", 1)), receive(t, tr, source("h", 1))
		for _, id := range []string{"before", "after"} {
			testwait.Eventually(t, "a message is sent", func() bool {
				err := tr.Send(t.Context(), []*transport.Message{newMessage(id, "a.b")})[0]
				if err != nil && !errors.Is(err, transport.ErrUnroutable) {
					wantError(t, err, true, "")
				}
				return err == nil
			})
			for _, in := range []*inbox{g, h} {
				testwait.Eventually(t, "it arrives", func() bool { return in.ids(1)[id] == 1 })
			}
			truncateAll(t, k, dsn)
		}
	})
}

// A receiver that outlives a reset must not take the messages of a group declared after it.
func TestGroupIDsAreNotReused(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		ids := map[int]bool{}
		for _, group := range []string{"g", "h"} {
			declare(t, open(t, sqlqueue.Config{DSN: dsn}), group)
			ids[number(t, db(t, dsn), "SELECT id FROM cap_queue_groups")] = true
			truncateAll(t, k, dsn)
		}
		if len(ids) != 2 {
			t.Errorf("both groups had ID %v", ids)
		}
	})
}

func TestSchemaDifferencesAreNamed(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		running := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, running, "g")
		run(t, dsn, "ALTER TABLE cap_queue_messages ADD note int", "CREATE INDEX extra ON cap_queue_messages (added_at)")
		roundTrip(t, open(t, sqlqueue.Config{DSN: dsn}), "g")
		for _, c := range []struct{ change, want string }{
			{"ALTER TABLE cap_queue_deliveries DROP COLUMN size", "lacks column size"},
			{"ALTER TABLE cap_queue_deliveries DROP " + k.pick("CONSTRAINT cap_queue_deliveries_pkey", "PRIMARY KEY, ADD PRIMARY KEY (group_id, seq, due_at)"), "key (group_id,seq)"},
			{"ALTER TABLE cap_queue_messages " + k.pick("ALTER body TYPE text", "MODIFY body BLOB"), "lacks column body"},
			{"ALTER TABLE cap_queue_messages " + k.pick("ALTER seq DROP IDENTITY", "ENGINE=MyISAM"), k.pick("default for seq", "engine")},
			{"ALTER TABLE cap_queue_receivers ADD tenant int NOT NULL", "unknown column tenant"},
			{"DROP TABLE cap_queue_deliveries", "is missing"},
		} {
			run(t, dsn, "DELETE FROM cap_queue_receivers", c.change)
			wantError(t, open(t, sqlqueue.Config{DSN: dsn}).Check(t.Context()), false, c.want)
			wantError(t, running.Send(t.Context(), messages("m", "a.b", 1))[0], true, "")
			wantError(t, running.Check(t.Context()), true, c.want)
		}
		for _, table := range []string{"messages", "state"} {
			name := table + "_queue_" + table
			run(t, dsn, "CREATE TABLE "+name+" (other int PRIMARY KEY)")
			wantError(t, open(t, sqlqueue.Config{DSN: dsn, TablePrefix: table + "_"}).Check(t.Context()), false, name+k.pick(`"`, "`")+" lacks column")
		}
	})
}

func TestReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		declare(t, open(t, sqlqueue.Config{DSN: dsn}), "g")
		if k.driver.Kind() == sqlqueue.MySQL {
			dsn += "?" + strings.Replace(isolationVariable(t), "isolation", "read_only=1", 1)
		} else {
			dsn = with(t, dsn, "", "default_transaction_read_only=on")
		}
		tr, text := open(t, sqlqueue.Config{DSN: dsn}), k.pick("read-only", "READ ONLY")
		wantError(t, tr.Check(t.Context()), true, text)
		wantError(t, tr.Send(t.Context(), messages("m", "a.b", 1))[0], true, text)
		wantError(t, tr.Receive(t.Context(), source("g", 1), nil), true, text)
	})
}

// Tables may be reset, as by a backup or by a standby that had not got the
// last commits: what a sender remembers of the groups before is not taken for what
// is so now, however often they have changed since.
func TestRestoredTablesInvalidateCachedGroups(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		dsn := k.newDatabase(t)
		sender := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, sender, "g")
		send(t, sender, newMessage("1", "a.b"))
		run(t, dsn, `DROP TABLE cap_queue_deliveries, cap_queue_bindings, cap_queue_receivers, cap_queue_groups, cap_queue_messages, cap_queue_state`)
		other := open(t, sqlqueue.Config{DSN: dsn})
		must(t, other.Declare(t.Context(), transport.Source{Group: "h", Topics: []string{"b.#"}, Window: 1}))
		wantUnroutable(t, sender, "a.b")
		send(t, sender, newMessage("3", "b.c"))
	})
}
