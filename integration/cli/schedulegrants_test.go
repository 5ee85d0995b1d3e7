package cli

import (
	"context"
	"net/url"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

const (
	allRows      = "SELECT, INSERT, UPDATE, DELETE"
	allDocuments = "find insert update remove listIndexes"
)

// sqlUser creates a user without privileges in the database of admin.
func sqlUser(admin shell, kind string) (user shell, grant func(privileges string, tables ...string)) {
	t, name := admin.t, "cli_"+cap.NewID()[24:]
	t.Helper()
	db := harness.OpenStore(t, kind, admin.dsn, 1).DB()
	exec := func(statement string) { harness.Must(t, db.Exec(statement).Error) }
	user, accounts := admin, []string{name}
	if kind == "postgres" {
		exec("CREATE ROLE " + name + " LOGIN PASSWORD 'pw'")
		t.Cleanup(func() { exec("DROP OWNED BY " + name); exec("DROP ROLE " + name) })
		address, err := url.Parse(admin.dsn)
		harness.Must(t, err)
		address.User = url.UserPassword(name, "pw")
		user.dsn = address.String()
	} else {
		accounts = []string{name + "@'%'", name + "@localhost"}
		for _, account := range accounts {
			exec("CREATE USER " + account + " IDENTIFIED BY 'pw'")
			t.Cleanup(func() { exec("DROP USER " + account) })
		}
		cfg, err := mysqldriver.ParseDSN(admin.dsn)
		harness.Must(t, err)
		cfg.User, cfg.Passwd = name, "pw"
		user.dsn = cfg.FormatDSN()
	}
	return user, func(privileges string, tables ...string) {
		for _, table := range tables {
			for _, account := range accounts {
				exec("GRANT " + privileges + " ON cap_" + table + " TO " + account)
			}
		}
	}
}

// mongoUser is sqlUser for MongoDB. The collection "" stands for the database.
func mongoUser(admin shell) (user shell, grant func(actions string, collections ...string)) {
	t, name := admin.t, "cli_"+cap.NewID()[24:]
	t.Helper()
	db := harness.MongoDatabase(t, admin.dsn)
	run := func(command string, more ...bson.E) {
		harness.Must(t, db.RunCommand(t.Context(), append(bson.D{{Key: command, Value: name}}, more...)).Err())
	}
	run("createRole", bson.E{Key: "roles", Value: bson.A{}}, bson.E{Key: "privileges", Value: bson.A{}})
	run("createUser", bson.E{Key: "pwd", Value: "pw"}, bson.E{Key: "roles", Value: bson.A{name}})
	address, err := url.Parse(admin.dsn)
	harness.Must(t, err)
	address.User, address.RawQuery = url.UserPassword(name, "pw"), "directConnection=true"
	return shell{t: t, dsn: address.String()}, func(actions string, collections ...string) {
		for _, collection := range collections {
			if collection != "" {
				collection = "cap_" + collection
			}
			privilege := bson.M{"resource": bson.M{"db": db.Name(), "collection": collection}, "actions": strings.Fields(actions)}
			run("grantPrivilegesToRole", bson.E{Key: "privileges", Value: bson.A{privilege}})
		}
	}
}

func TestLeastGrantsForSchedulesOnSQL(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for kind, outbox := range map[string]string{
		"postgres": "INSERT, DELETE, SELECT (id, seq, status, due_at)",
		"mariadb":  "INSERT, DELETE, SELECT (id, added_at, status, due_at)",
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			admin := shell{t: t, dsn: harness.NewDSN(t, kind)}
			admin.run(0, "migrate up")
			user, grant := sqlUser(admin, kind)
			grant(allRows, "published", "received", "instances", "lock", "bus_metadata")
			grant("SELECT", "migrations")
			if kind == "mariadb" {
				grant(allRows, "chunks")
			}
			user.run(0, "doctor").has("ok privileges", "ok sagas", "ok schedules")

			admin.run(0, "migrate schedules")
			if kind == "postgres" {
				user.run(cli.ExitProblems, "doctor").has(allRows+" is denied on", "cap_schedules")
			} else { // the server does not reveal the table
				user.run(0, "doctor").has("missing, or this user may not read it")
			}
			grant("INSERT", "schedules")
			user.run(cli.ExitProblems, "doctor").has("SELECT, UPDATE, DELETE is denied on", "cap_schedules")
			grant(allRows, "schedules")

			admin.run(0, "migrate sagas")
			grant("SELECT", "sagas")
			user.run(cli.ExitProblems, "doctor").has("INSERT, UPDATE, DELETE is denied on", "cap_sagas")
			grant(allRows, "sagas")

			publisher, grant := sqlUser(admin, kind)
			grant(outbox, "published")
			grant("SELECT, INSERT, UPDATE", "schedules")
			useTimersAndSchedules(t, kind, user, publisher)
		})
	}
}

func TestLeastGrantsForSchedulesOnMongoDB(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	admin := shell{t: t, dsn: harness.MongoURL(t, testenv.StartMongoDBWithAuth(t).DSN, "shop")}
	admin.run(0, "migrate up")
	user, grant := mongoUser(admin)
	grant("listCollections", "")
	grant(allDocuments, "published", "received", "chunks", "instances", "locks", "metadata", "sagas")
	user.run(0, "doctor").has("ok privileges", "ok schedules")
	admin.run(0, "migrate schedules")
	user.run(cli.ExitProblems, "doctor").has("find, insert, update, remove, listIndexes is denied")
	grant(allDocuments, "schedules")

	publisher, grant := mongoUser(admin)
	grant("listCollections", "")
	grant("find insert remove", "published")
	grant("find insert update listIndexes", "schedules")
	useTimersAndSchedules(t, harness.MongoDB, user, publisher)
}

// useTimersAndSchedules runs a service as one user, and a bus that only publishes as another.
func useTimersAndSchedules(t *testing.T, kind string, user, publisher shell) {
	t.Helper()
	var handled harness.Journal
	timers := func(o *cap.Options) { o.Timers, o.SkipMigrations, o.PollInterval = true, true, 100*time.Millisecond }
	store := harness.OpenAnyStore(t, kind, user.dsn, 6)
	service := harness.StartBus(t, store, newQueue(), timers, func(o *cap.Options) {
		o.Schedules, o.FallbackWindow = []cap.Schedule{{Name: "rare", Every: century, Topic: "t", Payload: "run"}}, harness.Never
	}, harness.WithSubscriptions(harness.Subscribe("t", func(_ context.Context, s string) error { handled.Add(s); return nil })))
	user.waitFor("schedule list", "active")
	user.run(0, "schedule run rare")

	for name, bus := range map[string]*cap.Bus{"service": service, "publisher": harness.NewBus(t, harness.OpenAnyStore(t, kind, publisher.dsn, 2), nil, timers)} {
		set := func(body string, delay time.Duration) {
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", body, cap.WithTimer(name), cap.WithDelay(delay)))
		}
		set("cancelled", time.Hour)
		if cancelled, err := bus.CancelTimer(t.Context(), cap.NoTx, name); err != nil || !cancelled {
			t.Fatalf("the %s cancels: %t, %v", name, cancelled, err)
		}
		set("replaced", time.Hour)
		set(name, time.Millisecond)
	}
	handled.Wait(t, 3)
	harness.WaitStoreIdle(t, store)
	handled.Exactly(t, []string{"publisher", "run", "service"})
	testwait.Eventually(t, "an expired name is deleted", func() bool {
		_, err := service.CancelTimer(t.Context(), cap.NoTx, "other")
		harness.Must(t, err)
		purged, err := store.PurgeSchedules(t.Context(), 10)
		harness.Must(t, err)
		return purged > 0
	})
	user.run(0, "doctor").has("ok privileges", "none is overdue")
}
