package cli

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestSeveralServices(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		queue := newQueue()
		orders := startService(t, "sqlite", queue, subscribe.To("invoice", func(context.Context, string) error {
			return subscribe.Reject(errors.New("no \x1b[2J address"))
		}, subscribe.Group("mail")))
		var billing service
		billing = startService(t, kind, queue, subscribe.To("order", func(ctx context.Context, _ string) error {
			return billing.bus.Publish(ctx, cap.NoTx, "invoice", "invoice")
		}, subscribe.Group("charge")))
		s := shell{t: t, dsn: "orders=" + orders.dsn + "\nbilling=" + billing.dsn}
		id := orders.publish("order", "order 295")
		s.waitFor("failures", "orders 1 received invoice mail")
		billing.waitIdle()
		orders.waitIdle()
		invoice := decode[operator.Failures](s.run(0, "failures --json")).Groups[0].Newest

		s.run(0, "stats").has("orders mail 0 0 0 1", "billing charge 0 0 0 0")
		s.run(0, "stats --json").has(`{"services":[{"service":"orders","outbox":`)
		s.run(0, "stats --json --service billing").has(`{"outbox":`)
		s.run(cli.ExitProblems, "doctor").has("ok billing: schema", "problem orders: messages", "gocap --service orders retry --all --group mail")
		s.run(0, "show", id).has("Service orders", "Service billing")
		s.run(0, "search 295").has("orders "+id+" published", "billing "+id+" received")
		s.run(0, "search address").has(`\u001b[2J`)
		s.run(0, "search charge").has("Found group charge in billing")
		s.run(0, "search --json 29").has(`{"messages":[]`)
		flow := s.run(0, "flow", invoice.ID)
		flow.has("order "+id+": published by orders", "→ billing/charge: succeeded", "→ orders/mail: failed")
		if !strings.Contains(flow.stdout, "\n      invoice "+invoice.MessageID) {
			t.Errorf("the effect is not below its cause:\n%s", flow.stdout)
		}
		if root := decode[operator.Flow](s.run(0, "flow --json", invoice.MessageID)).Root; root.MessageID != id {
			t.Errorf("the root is %+v", root)
		}
		s.run(cli.ExitNotFound, "flow nosuch")
		orders.run(0, "flow", id).has("order " + id + ": published, succeeded")
		s.run(0, "reconcile --service orders --consumer-db billing --until 1ms")

		for _, command := range []string{"list", "retry --all --yes", "erase --topic order --yes", "pause mail", "migrate up"} {
			s.run(cli.ExitUsage, command).has("--service with one of: orders, billing")
		}
		s.run(cli.ExitUsage, "delete --state succeeded --yes", id).has("matches in several databases")
		down := s
		down.dsn += "\ndown=" + filepath.Join(t.TempDir(), "missing.db")
		down.run(cli.ExitFailure, "erase --yes", id).has("down: ", "nothing was changed")
		down.run(0, "delete --dry-run --service orders", invoice.MessageID).has("Would delete 1 failed message.")
		s.run(0, "delete --yes", invoice.MessageID).has("Deleted 1 failed message in orders.")
		s.run(0, "erase --yes", id).has("Erased 2 messages in orders, billing.")
		s.run(0, "search 295").has("No message matches")
	})
}

// lockedDatabase returns the address of a database whose inbox cannot be read until the test ends.
func lockedDatabase(t *testing.T, kind string) string {
	t.Helper()
	dsn := harness.NewDSN(t, kind)
	shell{t: t, dsn: dsn}.run(0, "migrate up")
	driver := map[string]string{"sqlite": "sqlite", "postgres": "pgx", "mariadb": "mysql"}[kind]
	pool, err := sql.Open(driver, dsn)
	harness.Must(t, err)
	pool.SetMaxOpenConns(1)
	t.Cleanup(func() { harness.Must(t, pool.Close()) })
	conn, err := pool.Conn(t.Context())
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, conn.Close()) })
	_, err = conn.ExecContext(t.Context(), map[string]string{
		"sqlite": "PRAGMA journal_mode = DELETE; BEGIN EXCLUSIVE", "postgres": "BEGIN; LOCK TABLE cap_received", "mariadb": "LOCK TABLES cap_received WRITE",
	}[kind])
	harness.Must(t, err)
	return dsn
}

func TestTimedUnavailableDatabasesBlockNoOther(t *testing.T) { //nolint:paralleltest // it measures real time
	testenv.Timed(t)
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0") // the kernel accepts, and nothing answers
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, silent.Close()) })
	up := startService(t, "sqlite", newQueue(), harness.Subscribe("order", rejectBad))
	id := up.publish("order", "bad")
	up.waitIdle()
	s, names := shell{t: t, dsn: "up=" + up.dsn}, []string{}
	add := func(name, address string) { s.dsn, names = s.dsn+"\n"+name+"="+address, append(names, name+": ") }
	for _, scheme := range []string{"postgres", "mysql", "mongodb"} {
		add("silent-"+scheme, fmt.Sprintf("%s://u:hunter2@%s/db", scheme, silent.Addr()))
		add("closed-"+scheme, fmt.Sprintf("%s://u:hunter2@127.0.0.1:%d/db", scheme, testenv.FreePort(t)))
	}
	for _, kind := range harness.Kinds() {
		add("locked-"+kind, lockedDatabase(t, kind))
	}
	for command, want := range map[string]string{
		"stats": "up g 0 0 0 1", "failures": "up 1 received", "search bad": "up " + id, "show " + id: "Service up", "flow " + id: "up/g: failed", "doctor": "ok up: schema",
	} {
		start := time.Now()
		o := s.try(command)
		testenv.WantWithin(t, command, time.Since(start), 2*time.Second)
		if o.has(append(names, want)...); o.code == 0 || o.contains("hunter2") {
			t.Errorf("%s exits with %d:\n%s%s", command, o.code, o.stdout, o.stderr)
		}
	}
}

func TestFailuresIncludeParkedMessages(t *testing.T) {
	t.Parallel()
	s := startService(t, "sqlite", newQueue())
	report := operator.Instance{ID: "other", Queues: []operator.QueueDepth{{Group: "mail", Parked: 24}}}
	harness.Must(t, metadata.Open[operator.Instance](s.store, metadata.Instances).Put(t.Context(), report.ID, report, time.Hour))
	s.run(0, "failures").has("24 - - mail - - (parked in the broker")
	s.run(0, "failures --json --group mail").has(`"parked":[{"group":"mail","count":24}]`)
	for _, filter := range []string{"--group billing", "--state retrying", "--box published", "--error timeout"} {
		if s.run(0, "failures "+filter).contains("parked") {
			t.Errorf("%s lists parked messages", filter)
		}
	}
}

func TestSearchNeedsNoAccessToSagas(t *testing.T) {
	t.Parallel()
	admin, name := startService(t, "postgres", newQueue()), "cli_"+cap.NewID()[24:]
	admin.run(0, "migrate sagas")
	id := admin.publish("order", 295)
	exec := func(statement string) { harness.Must(t, admin.sql().Exec(statement).Error) }
	exec("CREATE ROLE " + name + " LOGIN PASSWORD 'pw'")
	t.Cleanup(func() { exec("DROP OWNED BY " + name); exec("DROP ROLE " + name) })
	exec("GRANT SELECT ON cap_published, cap_received, cap_instances, cap_bus_metadata TO " + name)
	address, err := url.Parse(admin.dsn)
	harness.Must(t, err)
	address.User = url.UserPassword(name, "pw")
	shell{t: t, dsn: address.String()}.run(0, "search 295").has(id)
}

func TestSearchFindsASagaWhoseCoordinatorIsDown(t *testing.T) {
	t.Parallel()
	const id = "00000000-0000-4000-8000-000000000001" // it could be a run, and sorts before all
	var checkout harness.StuckSaga
	s := startService(t, "sqlite", newQueue(), checkout.Subscriptions()...)
	checkout.Start(t, s.bus, id)
	harness.Stop(t, s.bus)
	op, err := s.bus.Operator()
	harness.Must(t, err)
	saga, err := op.Saga(t.Context(), "checkout", id)
	harness.Must(t, err)
	s.run(0, "search", id).has("Found saga checkout " + id)
	s.run(0, "search", saga.Run).has("Found saga checkout " + id)
	s.run(0, "search", saga.Definition).has("Found saga definition checkout")
}
