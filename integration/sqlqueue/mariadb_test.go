package sqlqueue_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	mydriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
)

// Unusual sessions of MariaDB and MySQL: nothing that a session or a database may be
// set to changes a message, a name or a moment.
func TestUnusualSessionSettingsChangeNoData(t *testing.T) {
	t.Parallel()
	isolation := isolationVariable(t)
	sessions := map[string]map[string]string{
		"modes":          {"sql_mode": "'ANSI_QUOTES,NO_BACKSLASH_ESCAPES,PIPES_AS_CONCAT,HIGH_NOT_PRECEDENCE,NO_ZERO_DATE,PAD_CHAR_TO_FULL_LENGTH'"},
		"no mode":        {"sql_mode": "''"},
		"time zone":      {"time_zone": "'-11:30'"},
		"safe updates":   {"sql_safe_updates": "1"},
		"read committed": {isolation: "'READ-COMMITTED'"},
		"serializable":   {isolation: "'SERIALIZABLE'"},
		"step":           {"auto_increment_increment": "7", "auto_increment_offset": "3"},
		"latin1":         {"charset": "latin1"},
		"gbk":            {"charset": "gbk"},
		"sjis":           {"charset": "sjis"},
		"found rows":     {"clientFoundRows": "true"},
		"prepared":       {"interpolateParams": "false"},
	}
	if isMariaDB(t) { // MySQL has no such mode
		sessions["oracle"] = map[string]string{"sql_mode": "'ORACLE,EMPTY_STRING_IS_NULL'"}
	}
	for name, params := range sessions {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "modes" {
				testenv.Full(t)
			}
			dsn, sep := mariaDB().newDatabase(t), "?"
			run(t, dsn, "ALTER DATABASE CHARACTER SET latin1 COLLATE latin1_swedish_ci")
			for k, v := range params {
				dsn += sep + k + "=" + v
				sep = "&"
			}
			odd(t, open(t, sqlqueue.Config{DSN: dsn, MaxConns: 1 + len(params)}))
		})
	}
}

// odd sends and takes what is easily changed on the way.
func odd(t *testing.T, tr *sqlqueue.Transport) {
	t.Helper()
	all := make([]byte, 256)
	for i := range all {
		all[i] = byte(i)
	}
	all = append(all, `"张" 张三丰's ぁ'`...)
	groups := []string{"g", "G", "g ", "ß", "ss", "é", "e\u0301", `'"` + "`\\"}
	for _, g := range groups {
		must(t, tr.Declare(t.Context(), transport.Source{Group: g, Topics: []string{"a." + "é", "a.É"}, Window: 1}))
	}
	sent := []*transport.Message{
		{ID: "", Topic: "a.é", Body: nil},
		{ID: "ÿ\\'", Topic: "a.é", Headers: map[string]string{"ä": "\u2028\"'\\"}, Body: all},
		{ID: "2", Topic: "a.É", Body: bytes.Repeat([]byte{0}, 100_000)},
	}
	send(t, tr, sent...)
	wantUnroutable(t, tr, "a.e")
	for _, g := range groups {
		in := receive(t, tr, transport.Source{Group: g, Topics: []string{"a.é"}, Window: 2})
		for _, want := range sent {
			d := in.next()
			got := d.Message()
			if got.ID != want.ID || got.Topic != want.Topic || !bytes.Equal(got.Body, want.Body) || len(got.Headers) != len(want.Headers) {
				t.Errorf("group %q: message %q of %q came as %q of %q, with %d of %d bytes", g, want.ID, want.Topic, got.ID, got.Topic, len(got.Body), len(want.Body))
			}
			for k, v := range want.Headers {
				if got.Headers[k] != v {
					t.Errorf("header %q came as %q", v, got.Headers[k])
				}
			}
			if g == "G" && got.ID == "2" {
				must(t, d.Nack(0))
				d = in.next()
			}
			must(t, d.Ack())
		}
		in.end()
	}
}

// Sessions are refused if their settings are unusable, or by the server.
func TestUnusableSessionsAreRefused(t *testing.T) {
	t.Parallel()
	dsn := mariaDB().newDatabase(t)
	for _, params := range []string{"autocommit=0", isolationVariable(t) + "='READ-UNCOMMITTED'", "no_such_setting=1", "sql_mode='none'"} {
		wantError(t, open(t, sqlqueue.Config{DSN: dsn + "?" + params}).Check(t.Context()), false, "")
	}
}

// TestLargeBodies are taken up to the server's max_allowed_packet, whatever is in
// them, and above it refused permanently.
func TestLargeBodies(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := mariaDB().newDatabase(t)
	packet := number(t, db(t, dsn), "SELECT @@max_allowed_packet")
	for name, d := range map[string]string{"text": dsn, "prepared": dsn + "?interpolateParams=false"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tr := open(t, sqlqueue.Config{DSN: d, MaxMessageBytes: 256 << 20, TablePrefix: name + "_", RequestTimeout: wait})
			declare(t, tr, "g")
			in := receive(t, tr, source("g", 10))
			for i, size := range []int{packet/4 - 10, packet/2 + 10, packet - 10_000} {
				m := &transport.Message{ID: fmt.Sprint(i), Topic: "a.b", Body: bytes.Repeat([]byte{0, '\'', 'a'}, size/3)}
				send(t, tr, newMessage("small", "a.b"), m)
				must(t, in.next().Ack())
				got := in.next()
				if !bytes.Equal(got.Message().Body, m.Body) {
					t.Errorf("%d bytes came as %d", len(m.Body), len(got.Message().Body))
				}
				must(t, got.Ack())
			}
			errs := tr.Send(t.Context(), []*transport.Message{newMessage("small", "a.b"), {ID: "x", Topic: "a.b", Body: make([]byte, packet)}})
			if errs[0] != nil || !errors.Is(errs[1], transport.ErrPermanent) {
				t.Errorf("a message that is too large: %v", errs)
			}
		})
	}
}

// TestAnotherDatabase keeps the tables: the user is in none, or in one of its own.
// What is acked, or too old, is deleted there, too.
func TestAnotherDatabase(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, name := range []string{"", "information_schema"} {
		dsn := mariaDB().newDatabase(t)
		d := db(t, dsn)
		c, err := mydriver.ParseDSN(dsn)
		must(t, err)
		tr := open(t, sqlqueue.Config{
			DSN: changed(t, dsn, func(c *mydriver.Config) { c.DBName = name }), Schema: c.DBName, MaxAge: maxAge,
		})
		for _, groups := range [][]string{{"g"}, {"g", "deserted"}} { // deleted with their messages, and without
			declare(t, tr, groups...)
			send(t, tr, messages("m", "a.b", 3)...)
			in := receive(t, tr, source("g", 10))
			in.ids(3)
			run(t, dsn, mariaDB().aged())
			gone(t, d)
			in.end()
		}
		must(t, tr.DropGroup(t.Context(), "g"))
	}
}

// An unprivileged user of MariaDB works on tables that another has made.
func TestUnprivilegedMariaDBUserUsesExistingTables(t *testing.T) {
	t.Parallel()
	dsn := mariaDB().newDatabase(t)
	c, err := mydriver.ParseDSN(dsn)
	must(t, err)
	user := newName()
	run(t, dsn, "CREATE USER "+user+" IDENTIFIED BY 'x'")
	t.Cleanup(func() { run(t, mariaDB().serverDSN(t), "DROP USER "+user) })
	cfg := sqlqueue.Config{Driver: mysqlqueue.Driver(), DSN: changed(t, dsn, func(c *mydriver.Config) { c.User, c.Passwd = user, "x" })}
	wantError(t, open(t, cfg).Check(t.Context()), false, "")
	script := changed(t, dsn, func(c *mydriver.Config) { c.MultiStatements = true })
	run(t, script, sqlqueue.SetupSQL(cfg), sqlqueue.SetupSQL(cfg),
		"GRANT SELECT, INSERT, UPDATE, DELETE ON "+c.DBName+".* TO "+user)
	for _, skip := range []bool{false, true} {
		cfg.SkipSetup = skip
		roundTrip(t, open(t, cfg), "g")
	}
}

// The privileges are those of docs/sqlqueue.md. Only MySQL requires REFERENCES.
func TestDocumentedPrivilegesCreateTheTables(t *testing.T) {
	t.Parallel()
	dsn, user := mariaDB().newDatabase(t), newName()
	c, err := mydriver.ParseDSN(dsn)
	must(t, err)
	run(t, dsn, "CREATE USER "+user+" IDENTIFIED BY 'x'", "GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, REFERENCES ON "+c.DBName+".* TO "+user)
	t.Cleanup(func() { run(t, mariaDB().serverDSN(t), "DROP USER "+user) })
	c.User, c.Passwd = user, "x"
	roundTrip(t, open(t, sqlqueue.Config{Driver: mysqlqueue.Driver(), DSN: c.FormatDSN()}), "g")
}

func TestOnMySQL(t *testing.T) {
	t.Parallel()
	testenv.RerunOnMySQL(t, "TestConformance/mariadb/own_pool", "TestDocumentedPrivilegesCreateTheTables", "TestUnprivilegedMariaDBUserUsesExistingTables",
		"TestMariaDBReleasesTheLocksOfAFrozenClient")
}
