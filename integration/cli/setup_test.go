package cli

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// wantNoTables runs the commands that must fail without creating anything.
func (s shell) wantNoTables(explanation string) {
	s.t.Helper()
	for _, command := range []string{"stats", "list", "show x", "export", "failures", "instances", "audit", "reconcile", "dashboard", "retry --all", "pause g"} {
		s.run(cli.ExitFailure, command).has(explanation)
	}
	s.run(cli.ExitProblems, "doctor").has(explanation)
}

func TestMigrations(t *testing.T) {
	t.Parallel()
	harness.EachKind(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		s := shell{t: t, dsn: harness.NewDSN(t, kind)}
		store := harness.OpenStore(t, kind, s.dsn, 2)
		s.wantNoTables("gocap migrate up")
		s.run(cli.ExitProblems, "migrate status").has("2 lock pending")
		script := s.run(0, "migrate sql").stdout
		if tables, err := store.DB().Migrator().GetTables(); err != nil || len(tables) > 0 {
			t.Fatalf("tables after read commands: %v, %v", tables, err)
		}
		if (shell{t: t}).run(0, "migrate sql --dialect", store.DB().Name()).stdout != script {
			t.Error("--dialect prints other SQL")
		}
		for statement := range strings.SplitSeq(strings.TrimSpace(script), ";\n") {
			_, err := store.DB().ConnPool.ExecContext(t.Context(), statement)
			harness.Must(t, err)
		}
		s.run(0, "migrate status").has("2 lock applied")

		harness.Must(t, store.MigrateDown(t.Context(), 4)) // an earlier release's tables
		s.run(cli.ExitFailure, "stats").has("apply the migrations")
		s.run(cli.ExitProblems, "doctor").has("migration 5, metadata, is pending")
		s.run(cli.ExitFailure, "pause --force g")
		s.run(0, "migrate up").has("metadata applied")

		s.run(cli.ExitFailure, "stats --table-prefix other_")
		s.run(0, "migrate up --table-prefix other_")
		s.run(0, "doctor --table-prefix other_").has("ok schema", "no instance is running", "ok size",
			map[string]string{"sqlite": "KiB for the whole database", "postgres": "other_received", "mariadb": "other_received"}[kind])
	})
}

func TestReadCommandsLeaveSQLiteFilesAlone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := shell{t: t, dsn: filepath.Join(dir, "my 100% #1.db")}
	s.wantNoTables("does not exist")
	s.run(cli.ExitFailure, "migrate status")
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Fatalf("files after read commands: %v, %v", files, err)
	}
	s.run(0, "migrate up")
	s.run(0, "stats")

	path := filepath.Join(dir, "unrelated.db")
	db, err := sql.Open("sqlite", path)
	harness.Must(t, err)
	_, err = db.ExecContext(t.Context(), "CREATE TABLE notes (text)")
	harness.Must(t, err)
	harness.Must(t, db.Close())
	before, err := os.ReadFile(filepath.Clean(path))
	harness.Must(t, err)
	shell{t: t, dsn: "sqlite:" + path}.wantNoTables("gocap migrate up")
	if after, err := os.ReadFile(filepath.Clean(path)); err != nil || !bytes.Equal(before, after) {
		t.Errorf("another program's file was changed (%v)", err)
	}
}

func TestDoctorsGrantsRepairAReadOnlyUser(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			admin, name := startService(t, kind, newQueue()), "cli_"+cap.NewID()[24:]
			exec := func(statement string) { harness.Must(t, admin.sql().Exec(statement).Error) }
			var address *url.URL
			if kind == "postgres" {
				exec("CREATE ROLE " + name + " LOGIN PASSWORD 'pw'")
				t.Cleanup(func() { exec("DROP OWNED BY " + name); exec("DROP ROLE " + name) })
				exec("GRANT SELECT ON ALL TABLES IN SCHEMA public TO " + name)
				var err error
				address, err = url.Parse(admin.dsn)
				harness.Must(t, err)
			} else {
				cfg, err := mysqldriver.ParseDSN(admin.dsn)
				harness.Must(t, err)
				for _, account := range []string{name + "@'%'", name + "@localhost"} {
					exec("CREATE USER " + account + " IDENTIFIED BY 'pw'")
					t.Cleanup(func() { exec("DROP USER " + account) })
					exec("GRANT SELECT ON " + cfg.DBName + ".* TO " + account)
				}
				address = &url.URL{Scheme: "mysql", Host: cfg.Addr, Path: "/" + cfg.DBName}
			}
			address.User = url.UserPassword(name, "pw")
			s := shell{t: t, dsn: address.String()}
			for _, command := range []string{"stats", "export", "audit", "migrate status", "retry --all --dry-run"} {
				s.run(0, command)
			}
			admin.publish("nobody", "1", cap.WithKey("k"))
			s.run(0, "show", admin.publish("nobody", "2", cap.WithKey("k"))).has("An earlier message with its key")
			o := s.run(cli.ExitProblems, "doctor --json")
			o.has("INSERT, UPDATE, DELETE is denied", "cap_published", "cap_received", "cap_instances", "cap_lock", "cap_bus_metadata")
			if o.contains("cap_migrations") {
				t.Error("doctor asks for write access to the migration table")
			}
			for _, finding := range decode[[]struct{ Check, Remedy string }](o) {
				if finding.Check == "privileges" {
					exec(finding.Remedy)
				}
			}
			s.waitFor("doctor", "which has no subscriber") // the instance reports that a few seconds after the publish
			s.run(cli.ExitProblems, "doctor").has("ok privileges", "found 1 problem")
			s.run(0, "pause --force g")
		})
	}
}

func TestDoctorFindsStuckWork(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		queue := newQueue()
		s := startService(t, kind, queue, harness.Subscribe("order", func(context.Context, int) error { <-t.Context().Done(); return nil }))
		s.publish("order", 1)
		s.publish("misspelled", 1)
		harness.Must(t, queue.InjectTo("g.v1", &transport.Message{ID: cap.NewID(), Topic: "removed"}))
		s.run(0, "doctor")
		old := harness.NewBus(t, s.store, nil, func(o *cap.Options) { o.Version = "v0" })
		harness.Must(t, old.Publish(t.Context(), cap.NoTx, "order", 1))
		for _, finding := range []string{
			"group g has a message that has been due", "the outbox has a message that has been due", "published messages of version v0",
			"does not accept messages of topic misspelled", "no subscription for its messages of topic removed",
		} {
			s.waitFor("doctor --stuck-after 1ms", finding)
		}
		s.run(cli.ExitProblems, "doctor --stuck-after 1ms")
	})
}

func TestDoctorShowsABrokerOutage(t *testing.T) {
	t.Parallel()
	queue := newQueue()
	s := startService(t, "sqlite", queue)
	queue.Disconnect()
	s.publish("order", 1)
	s.waitFor("doctor", "the broker has been unavailable since")
	s.run(cli.ExitProblems, "doctor")
	queue.Reconnect()
	testwait.Eventually(t, "doctor finds no problem", func() bool { return s.try("doctor").code == 0 })
	s.run(0, "doctor").has("info settings", "synchronous is not FULL")
}

func TestDoctorCountsMessagesBehindAnUnroutableTopic(t *testing.T) {
	t.Parallel()
	s := startService(t, "sqlite", newQueue())
	for _, topic := range []string{"drafted", "placed", "paid"} {
		s.publish(topic, 1, cap.WithKey("order"))
	}
	s.waitFor("doctor", "behind topic drafted, which has no subscriber: 2")
	s.run(cli.ExitProblems, "doctor")
}

func TestDoctorFindsAHeldSQLiteWriteLock(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	s := shell{t: t, dsn: harness.NewDSN(t, "sqlite")}
	s.run(0, "migrate up")
	tx := harness.OpenStore(t, "sqlite", s.dsn, 1).DB().Begin()
	harness.Must(t, tx.Error)
	o := s.try("doctor --timeout 1h")
	harness.Must(t, tx.Rollback().Error)
	o.has("warning schema other connections have kept the write lock for 5s", "End the open transaction")
	s.run(0, "doctor").has("ok schema")
}

func TestEmptyResultHintsAtAMistypedName(t *testing.T) {
	t.Parallel()
	const hint = "No message matches"
	reject := func(context.Context, int) error { return subscribe.Reject(nil) }
	s := startService(t, "sqlite", newQueue(), subscribe.To("order", reject, subscribe.Group("billing")))
	id := s.publish("order", 1)
	s.waitIdle()
	for _, command := range []string{"list", "export", "failures --json", "retry --dry-run", "delete --dry-run"} {
		for filter, wantHint := range map[string]bool{
			"--group biling": true, "--topic oder": true, "--message-id nope": true,
			"--group billing": false, "--until 1d": false,
		} {
			o := s.run(0, command+" "+filter)
			if strings.Contains(o.stderr, hint) != wantHint || strings.Contains(o.stdout, hint) {
				t.Errorf("gocap %s %s: want a hint on stderr: %t; got %q and %q", command, filter, wantHint, o.stdout, o.stderr)
			}
		}
	}
	s.run(0, "retry --yes --group biling").has("Retried 0", hint)
	s.run(0, "retry --yes --group billing").has("Retried 1")
	s.run(0, "audit", id).has("No entry matches")
	if s.run(0, "audit billing").contains("No entry matches") {
		t.Error("audit prints the hint beside a matching entry")
	}
}

func TestDoctorAdmitsUncountedFailures(t *testing.T) {
	t.Parallel()
	reject := func(context.Context, int) error { return subscribe.Reject(nil) }
	s := startService(t, "sqlite", newQueue(), subscribe.To("mail", reject, subscribe.Group("mail")), subscribe.To("order", reject, subscribe.Group("billing")))
	harness.Must(t, s.bus.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: "mail", Msg: 1}}, operator.MaxGrouped+1)...))
	s.waitIdle()
	s.run(cli.ExitProblems, "doctor").has("group mail has permanently failed", "gocap failures --group billing")
}

func TestUsageErrors(t *testing.T) {
	t.Parallel()
	s := shell{t: t}
	for line, explanation := range map[string]string{
		"stats":                            "GOCAP_DB",
		"stat":                             "Did you mean this? stats",
		"stats --db oracle://127.0.0.1/x":  "postgres://",
		"show":                             "accepts 1 arg",
		"migrate":                          "status, up or sql",
		"migrate down":                     "unknown command",
		"migrate sql --dialect oracle":     "oracle",
		"list --state dead":                "valid states",
		"list --box sent":                  "published or received",
		"list --limit 0":                   "must be positive",
		"list --since yesterday":           "give an age",
		"list --since 1h --until 2h":       "must be before",
		"delete --yes":                     "say what to delete",
		"delete --topic *":                 "give the start of a topic",
		"delete --topic t --group=":        "--group is empty",
		"retry --group a --group b":        "only once",
		"retry --all --state succeeded":    "applies to failed",
		"run-now --all --state failed":     "run-now applies to retrying",
		"erase --yes":                      "say what to erase",
		"stats --db a.db --db b.db":        "database 1 of 2 has no name",
		"stats --db a=a.db --db a=b.db":    "two databases are named a",
		"stats --db a= --db b=b.db":        "address of database a is empty",
		"stats --db a=a.db --db=":          "--db is empty",
		"stats --db a.db --service a":      "needs named databases",
		"stats --db a=a.db --service b":    "one of: a",
		"stats --db a=a.db --schema b=cap": "NAME is one of: a",
		"stats --db a=a.db --db b=x://y":   "b: the database must be",
	} {
		s.run(cli.ExitUsage, line).has(explanation)
	}
}

func TestPasswordsAreNotPrinted(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"postgres", "mysql"} {
		s := shell{t: t, dsn: fmt.Sprintf("%s://shop:hunter2@127.0.0.1:%d/shop", scheme, testenv.FreePort(t))}
		for line, code := range map[string]int{
			"stats": cli.ExitFailure, "doctor": cli.ExitProblems, "--help": 0, "stats " + s.dsn: cli.ExitUsage,
			"stats a=" + s.dsn: cli.ExitUsage, "list --limit=a=" + s.dsn: cli.ExitUsage, "stats --db a=a.db --db " + s.dsn: cli.ExitUsage,
			"stats --db a=" + s.dsn + " --db b=" + s.dsn: cli.ExitFailure, "doctor --db a=" + s.dsn + " --db b=" + s.dsn: cli.ExitProblems,
			"stats --db a=" + s.dsn + ",b=" + s.dsn: cli.ExitFailure,
		} {
			if s.run(code, line).contains("hunter2") {
				t.Errorf("gocap %s prints the password", line)
			}
		}
	}
}

// Without a database, a valid command line gets as far as asking for one.
func TestRunbooksCommandsAreValid(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../docs/operating.md")
	harness.Must(t, err)
	commands := regexp.MustCompile("`gocap ([^`>]+)").FindAllStringSubmatch(string(text), -1)
	if len(commands) < 20 {
		t.Fatalf("found only %d commands", len(commands))
	}
	for _, command := range commands {
		shell{t: t}.run(cli.ExitUsage, command[1]).has("no database is given")
	}
}
