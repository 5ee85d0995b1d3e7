package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// capTables are those of .NET CAP 10, with rows of a service in UTC+8.
type capTables struct {
	t    *testing.T
	dsn  string
	db   *gorm.DB
	next int
}

func newCAPTables(t *testing.T, kind string) *capTables {
	t.Helper()
	c := &capTables{t: t, dsn: harness.NewDSN(t, kind)}
	c.db = harness.OpenStore(t, kind, c.dsn, 2).DB()
	timestamp := "datetime"
	if kind == "postgres" {
		timestamp = "timestamp"
		c.exec(`CREATE SCHEMA cap`)
	}
	for table, group := range map[string]string{"published": "", "received": `"Group" varchar(200), `} {
		c.exec(`CREATE TABLE "cap"."` + table + `" ("Id" bigint PRIMARY KEY, "Version" varchar(20), "Name" varchar(200) NOT NULL, ` + group +
			`"Content" text, "Retries" int, "Added" ` + timestamp + ` NOT NULL, "ExpiresAt" ` + timestamp + `, "StatusName" varchar(50) NOT NULL)`)
	}
	return c
}

func (c *capTables) exec(query string, args ...any) {
	c.t.Helper()
	if c.db.Name() == "mysql" {
		query = strings.NewReplacer(`"."`, ".", `"`, "`").Replace(query)
	}
	harness.Must(c.t, c.db.Exec(query, args...).Error)
}

// add inserts a message whose body is its id.
func (c *capTables) add(table, id, state string, retries int, expires string) {
	c.t.Helper()
	c.next++
	content := fmt.Sprintf(`{"Headers":{"cap-msg-id":%q,"cap-msg-name":"order.placed","cap-senttime":"12/27/2026 00:41:23","cap-callback-name":null,`+
		`"cap-exception":"TimeoutException-->slow"},"Value":%[1]q}`, id)
	c.exec(`INSERT INTO "cap"."`+table+`" ("Id", "Version", "Name", "Content", "Retries", "Added", "ExpiresAt", "StatusName") `+
		`VALUES (?, 'v1', 'order.placed', ?, ?, '2026-03-04 10:20:30', `+expires+`, ?)`, c.next, content, retries, state)
	if table == "received" {
		c.exec(`UPDATE "cap"."received" SET "Group" = 'g.v1'`)
	}
}

func TestImportFromDotNetCAP(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, pair := range [][2]string{{"postgres", "postgres"}, {"mariadb", "mariadb"}, {"postgres", "sqlite"}} {
		t.Run(pair[0]+" to "+pair[1], func(t *testing.T) {
			t.Parallel()
			if pair[1] != "postgres" {
				testenv.Full(t)
			}
			checkImport(t, newCAPTables(t, pair[0]), pair[1])
		})
	}
}

func checkImport(t *testing.T, from *capTables, kind string) {
	t.Helper()
	from.add("published", "1", "Delayed", 0, `'2100-01-01 08:00:00'`)
	from.add("published", "2", "Queued", 0, `'2026-03-04 10:21:00'`)
	from.add("published", "3", "Scheduled", 0, `NULL`)
	from.add("published", "4", "Failed", 50, `NULL`)
	from.add("published", "5", "Succeeded", 0, `NULL`)
	from.add("received", "11", "Scheduled", 0, `NULL`)
	from.add("received", "11", "Succeeded", 0, `NULL`)
	from.add("received", "12", "Failed", 7, `NULL`)
	from.add("received", "13", "Failed", 50, `NULL`)
	from.add("received", "14", "Lost", 0, `NULL`)
	s := shell{t: t, dsn: harness.NewDSN(t, kind)}
	s.run(0, "migrate up")
	store := harness.OpenStore(t, kind, s.dsn, 4)
	const line = "import --zone Asia/Shanghai --subscription g:order.* --from"

	s.run(cli.ExitUsage, "import --from", from.dsn).has("--zone")
	s.run(cli.ExitFailure, "import --zone UTC --from-schema other --from", from.dsn).has("other", "incomplete")
	s.run(cli.ExitProblems, line, from.dsn, "--dry-run").has("received v1 g order.* succeeded 1 0", `received row 10: its state "Lost"`)
	if n := harness.Int(t, store.DB(), "SELECT (SELECT count(*) FROM cap_published) + (SELECT count(*) FROM cap_received)"); n != 0 {
		t.Fatalf("the dry run has stored %d rows", n)
	}
	s.run(cli.ExitProblems, line, from.dsn).has("published v1 - - delayed 2 0", "g order.* scheduled 0 1", "g order.* failed 1 0")
	harness.Must(t, store.DB().Exec("DELETE FROM cap_bus_metadata").Error) // as if it had been interrupted before its notes
	s.run(cli.ExitProblems, line, from.dsn).has("published v1 - - delayed 0 2", "g order.* retrying 0 1")

	var j harness.Journal
	queue := newQueue()
	harness.StartBus(t, store, queue, harness.WithSubscriptions(harness.Subscribe("order.*", func(ctx context.Context, body string) error {
		info, _ := subscribe.InfoFromContext(ctx)
		return j.Handle(ctx, fmt.Sprint(info.Message.ID, " ", body, " attempt ", info.Attempt))
	})))
	redeliver := func(id string) {
		harness.Must(t, queue.Send(t.Context(), []*cap.Message{
			{ID: id, Topic: "order.placed", Headers: map[string]string{transport.HeaderSentTime: "then"}, Body: []byte(`"` + id + `"`)},
		})[0])
	}
	for _, id := range []string{"11", "12", "13", "20"} {
		redeliver(id)
	}
	want := []string{"2 2 attempt 1", "3 3 attempt 1", "12 12 attempt 8", "20 20 attempt 1"}
	j.WaitFor(t, want)
	delayed, err := store.List(t.Context(), storage.Filter{Box: storage.Outbox, States: []storage.State{storage.StateDelayed}}, storage.Page{Limit: 10})
	if err != nil || len(delayed.Rows) != 1 || delayed.Rows[0].Position.DueAt.Format(time.RFC3339) != "2100-01-01T00:00:00Z" {
		t.Errorf("delayed: %+v, %v", delayed.Rows, err)
	}
	s.run(0, "list --box published --state failed").has("TimeoutException")

	testwait.Eventually(t, "the sent rows are recorded", func() bool {
		return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published WHERE status = 2") == 2
	})
	harness.Must(t, store.DB().Exec("DELETE FROM cap_published WHERE status = 2").Error) // as the Collector would
	s.run(cli.ExitProblems, line, from.dsn).has("published v1 - - scheduled 0 1")
	j.Exactly(t, want)
}

// importInto returns a shell with empty tables, and their store.
func importInto(t *testing.T, kind string) (shell, *gormstore.Store) {
	t.Helper()
	s := shell{t: t, dsn: harness.NewDSN(t, kind)}
	s.run(0, "migrate up")
	return s, harness.OpenStore(t, kind, s.dsn, 4)
}

// An import has run too early, and CAP has finished some of its messages since.
func TestImportAgainAfterCAPHasContinued(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []string{"postgres", "mariadb"} {
		from := newCAPTables(t, kind)
		from.add("published", "1", "Queued", 0, `'2026-03-04 10:21:00'`)
		from.add("published", "2", "Failed", 50, `NULL`)
		from.add("published", "3", "Scheduled", 0, `NULL`)
		from.add("received", "11", "Scheduled", 0, `NULL`)
		from.add("received", "12", "Failed", 50, `NULL`)
		from.add("received", "13", "Failed", 1, `NULL`)
		from.add("received", "14", "Scheduled", 0, `NULL`)
		s, store := importInto(t, kind)
		const line = "import --zone UTC --from"
		s.run(0, line, from.dsn)
		from.exec(`UPDATE "cap"."published" SET "StatusName" = 'Succeeded' WHERE "Id" < 3`)
		from.exec(`UPDATE "cap"."received" SET "StatusName" = 'Succeeded' WHERE "Id" < 6`)
		from.add("received", "13", "Succeeded", 0, `NULL`) // its redelivery
		s.run(0, line, from.dsn, "--dry-run")
		unfinished := func() int {
			return harness.Int(t, store.DB(), "SELECT (SELECT count(*) FROM cap_published WHERE status <> 2) + (SELECT count(*) FROM cap_received WHERE status <> 2)")
		}
		if n := unfinished(); n != 7 {
			t.Errorf("%s: after a dry run, %d messages have not succeeded, want 7", kind, n)
		}
		s.run(0, line, from.dsn)
		if n := unfinished(); n != 2 {
			t.Errorf("%s: %d messages have not succeeded, want 3 and 14", kind, n)
		}
		s.run(0, "audit").has("alice import")
	}
}

func TestImportWithOtherOptions(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	from := newCAPTables(t, "postgres")
	from.add("received", "11", "Scheduled", 0, `NULL`)
	from.add("received", "12", "Succeeded", 0, `NULL`)
	from.exec(`UPDATE "cap"."received" SET "Group" = 'prod.g.v1'`)
	s, store := importInto(t, "postgres")
	const line = "import --zone UTC --from"
	s.run(cli.ExitUsage, line, from.dsn, "--db", "mongodb://127.0.0.1:1/billing").has("cannot write to MongoDB")
	for _, bad := range []string{"--retention=0", "--retention=-1h", "--failed-retry-count=-1"} {
		s.run(cli.ExitUsage, line, from.dsn, bad)
	}
	for _, group := range []string{"g", "prod.g.v1"} {
		s.run(cli.ExitFailure, line, from.dsn, "--subscription", group+":order.*").has(`write "prod.g"`)
	}

	// The first run has forgotten a subscription, and the Go service has finished its message since.
	s.run(0, line, from.dsn)
	harness.Must(t, store.DB().Exec("DELETE FROM cap_received").Error)
	s.run(0, line, from.dsn, "--subscription", "prod.g:order.*").has("order.* scheduled 0 1", "order.* succeeded 1 0")
}

func TestImportOfUnusualRowsByAReader(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	from := newCAPTables(t, "postgres")
	for _, table := range []string{"published", "received"} {
		for _, id := range []string{"1", "2", "3"} {
			from.add(table, id, "Scheduled", 0, `NULL`)
		}
	}
	s, store := importInto(t, "mariadb")
	tooLarge := harness.Int(t, store.DB(), "SELECT @@max_allowed_packet DIV 2")
	// CAP stores a delayed message as Scheduled, and changes that only after the commit.
	from.exec(`UPDATE "cap"."published" SET "Content" = '{"Headers":{"cap-msg-id":"1","cap-delaytime":"01:00:00","cap-senttime":"01/02/2100 08:00:00"}}' WHERE "Id" = 1`)
	from.exec(`UPDATE "cap"."published" SET "Content" = '{"Headers":{"cap-msg-id":"2"},"Value":"' || repeat('x', ?) || '"}' WHERE "Id" = 2`, tooLarge)
	from.exec(`UPDATE "cap"."received" SET "Group" = repeat('订', 100) || '.v1' WHERE "Id" = 5`)
	o := s.run(cli.ExitProblems, "import --zone Asia/Shanghai --from", from.dsn+"&default_transaction_read_only=on")
	o.has("received row 5", "g order.placed scheduled 2 0", "published v1 - - delayed 1 0")
	o.has("published row 2", "published v1 - - scheduled 1 0")
	delayed, err := store.List(t.Context(), storage.Filter{Box: storage.Outbox, States: []storage.State{storage.StateDelayed}}, storage.Page{Limit: 10})
	if err != nil || len(delayed.Rows) != 1 || delayed.Rows[0].Position.DueAt.UTC().Format(time.RFC3339) != "2100-01-02T00:00:00Z" {
		t.Errorf("delayed: %+v, %v", delayed.Rows, err)
	}
}

func TestImportCorrectsAnEarlierRunWithWrongOptions(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		from := newCAPTables(t, "postgres")
		from.add("published", "1", "Delayed", 0, `'2100-01-01 08:00:00'`)
		from.add("published", "2", "Failed", 5, `NULL`)
		from.add("received", "11", "Scheduled", 0, `NULL`)
		from.add("received", "12", "Scheduled", 0, `NULL`)
		s, store := importInto(t, kind)
		s.run(0, "import --zone UTC --from", from.dsn)
		s.run(0, "give-up --yes 12")
		const right = "import --zone Asia/Shanghai --failed-retry-count 5 --subscription g:order.* --from"
		s.run(0, right, from.dsn, "--dry-run").has("other options: 3 messages", "2100-01-01 08:00:00 +08:00, which is 2100-01-01 00:00:00 UTC")
		s.run(0, "list --box published --state delayed --json").has("2100-01-01T08:00:00Z")

		running, err := store.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Hour})
		harness.Must(t, err)
		s.run(cli.ExitProblems, right, from.dsn).has("published row 1", "stop the Go service", "order.* scheduled 1 1")
		harness.Must(t, running.Leave(t.Context()))
		s.run(0, right, from.dsn).has("delayed 1 0", "failed 1 0", "order.* scheduled 0 2")
		s.run(0, "list --box published --state delayed --json").has("2100-01-01T00:00:00Z")

		s.run(0, right, from.dsn, "--subscription", "g:#:audit").has("delayed 0 1", "audit scheduled 1 1", "order.* scheduled 0 2")
		if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE expires_at IS NULL"); n != 2 {
			t.Errorf("%d rows wait, want message 11 once for each subscription", n)
		}

		// In the wrong zone, this message is due already.
		from.add("published", "3", "Delayed", 0, time.Now().UTC().Add(4*time.Hour).Format("'2006-01-02 15:04:05'"))
		s.run(0, right, from.dsn)
		s.run(0, right, from.dsn, "--zone", "UTC").has("delayed 2 0")
	})
}

func TestImportReportsWhatCAPHasDeletedSince(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	from := newCAPTables(t, "postgres")
	from.add("published", "1", "Failed", 1, `NULL`)
	from.add("received", "11", "Failed", 1, `NULL`)
	from.add("received", "12", "Failed", 1, `NULL`)
	from.add("received", "13", "Failed", 1, `NULL`)
	s, store := importInto(t, "postgres")
	const line = "import --zone UTC --from"
	s.run(0, line, from.dsn)
	// Release 0.3.0 wrote no notes of inbox rows.
	notes := store.DB().Exec("DELETE FROM cap_bus_metadata WHERE name IN (SELECT id::text::bytea FROM cap_received WHERE message_id = '13')")
	if notes.Error != nil || notes.RowsAffected != 1 {
		t.Fatalf("deleted %d notes: %v", notes.RowsAffected, notes.Error)
	}
	from.exec(`DELETE FROM "cap"."published"`)
	from.exec(`DELETE FROM "cap"."received" WHERE "Id" IN (2, 4)`)
	o := s.run(cli.ExitProblems, line, from.dsn)
	o.has("Message 11 on order.placed", "Message 13 on order.placed", "may repeat 3 messages")
	for note := range strings.Lines(o.stderr) {
		if _, remedy, ok := strings.Cut(note, "run: gocap "); ok {
			s.run(0, remedy, "--yes")
		}
	}
	s.run(0, line, from.dsn)
}

func TestAMessageThatCAPHasWronglyMarkedCanBeReplayed(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	from := newCAPTables(t, "postgres")
	from.add("received", "11", "Succeeded", 0, `NULL`)
	var j harness.Journal
	queue := newQueue()
	s := startService(t, "postgres", queue, harness.Subscribe("order.placed", j.Handle))
	s.run(0, "import --zone UTC --from", from.dsn)
	redelivery := &transport.Message{ID: "11", Topic: "order.placed", Headers: map[string]string{transport.HeaderSentTime: "01/02/2026 15:04:05"}}
	if err := queue.Send(t.Context(), []*transport.Message{redelivery})[0]; err != nil {
		t.Fatal(err)
	}
	notes := strings.Join(s.bus.Health(t.Context()).Notes, "\n")
	_, command, reported := strings.Cut(notes, "msg_id=11 command=gocap ")
	if !reported {
		t.Fatalf("the notes are %q", notes)
	}
	command, _, _ = strings.Cut(command, "]")
	s.run(0, "retry --all --yes")
	s.waitExactly(&j)
	s.run(0, command, "--yes")
	s.waitExactly(&j, "11")
}

// CAP stores a received body as its handler's type, so the redelivery has another one.
func TestRedeliveryOfAnImportedMessageIsNoReusedID(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	from := newCAPTables(t, "postgres")
	from.add("received", "11", "Succeeded", 0, `NULL`)
	from.add("received", "12", "Scheduled", 0, `NULL`)
	var j harness.Journal
	queue := newQueue()
	s, store := importInto(t, "postgres")
	s.run(0, "import --zone UTC --from", from.dsn)
	harness.StartBus(t, store, queue, harness.WithSubscriptions(harness.Subscribe("order.placed", j.Handle)))
	for _, id := range []string{"11", "12"} {
		headers := map[string]string{transport.HeaderID: id, transport.HeaderSentTime: "12/27/2026 00:41:23"}
		harness.Must(t, queue.Send(t.Context(), []*cap.Message{{ID: id, Topic: "order.placed", Headers: headers, Body: []byte(`"with more fields"`)}})[0])
	}
	j.WaitExactly(t, store.DB(), []string{"12"})
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received"); n != 2 {
		t.Errorf("the inbox has %d rows, want only the two imported ones", n)
	}
}
