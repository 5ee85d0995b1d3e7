package sqlqueue_test

import (
	"testing"

	mydriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/sqlqueue"
)

func TestSchemaNamesThatLookLikeSQL(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		dsn, name := k.serverDSN(t), newName()+`?%s{from}@x.:y--/*é\`
		if k.name == "postgres" {
			dsn = with(t, dsn, "", "standard_conforming_strings=off")
		}
		quoted := k.pick(`"`+name+`"`, "`"+name+"`")
		run(t, dsn, "CREATE SCHEMA "+quoted)
		t.Cleanup(func() { run(t, dsn, "DROP SCHEMA "+quoted+k.pick(" CASCADE", "")) })
		tr := open(t, sqlqueue.Config{DSN: dsn, Schema: name})
		roundTrip(t, tr, "g")
		must(t, tr.Unbind(t.Context(), "g", "a.#"))
		must(t, tr.DropGroup(t.Context(), "g"))
	})
}

func TestMissingPostgreSQLSchemaIsCreated(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := postgres().newDatabase(t)
	inParallel(4, func(int) {
		if err := open(t, sqlqueue.Config{DSN: dsn, Schema: "New", TablePrefix: newName()}).Check(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Log("an existing one needs no CREATE on the database")
	limited := withoutDDL(t, dsn)
	run(t, dsn, `GRANT USAGE, CREATE ON SCHEMA "New" TO PUBLIC`)
	must(t, open(t, sqlqueue.Config{DSN: limited, Schema: "New"}).Check(t.Context()))
}

func TestSchemaLeftOnAPooledConnectionDivertsNothing(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		pool, tenant := db(t, dsn), newName()
		pool.SetMaxOpenConns(1)
		run(t, dsn, "CREATE SCHEMA "+tenant)
		t.Cleanup(func() { run(t, dsn, "DROP SCHEMA "+tenant+k.pick(" CASCADE", "")) })
		declare(t, open(t, sqlqueue.Config{DSN: dsn, Schema: tenant}), "g")
		tr := open(t, sqlqueue.Config{DB: pool, Driver: k.driver})
		declare(t, tr, "g")
		_, err := pool.ExecContext(t.Context(), k.pick("SET search_path = ", "USE ")+tenant)
		must(t, err)
		send(t, tr, newMessage("1", "a.b"))
		if n := count(t, db(t, dsn), "cap_queue_messages"); n != 1 {
			t.Errorf("the queue has %d messages", n)
		}
	})
}

func TestNarrowedMariaDBTablesTruncateNothing(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := changed(t, mariaDB().newSchema(t), func(c *mydriver.Config) { c.Params = map[string]string{"sql_mode": "''"} })
	tr := open(t, sqlqueue.Config{DSN: dsn})
	declare(t, tr, "g")
	run(t, dsn, "ALTER TABLE cap_queue_messages MODIFY body VARBINARY(2)", "ALTER TABLE cap_queue_groups DROP KEY version, ADD UNIQUE (version, name(2))")
	wantError(t, tr.Send(t.Context(), messages("long", "a.b", 1))[0], true, "")
	wantError(t, tr.Check(t.Context()), true, "lacks column body")
	wantError(t, open(t, sqlqueue.Config{DSN: dsn}).Check(t.Context()), false, "lacks unique key (version,name)")
}
