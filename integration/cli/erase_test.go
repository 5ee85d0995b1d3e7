package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
)

const customer = "Zoe@example.com"

// dump returns every row of every table, each after its table's name.
func (s service) dump() (rows []string) {
	s.t.Helper()
	if store, ok := s.store.(*mongodb.Store); ok {
		names, err := store.Database().ListCollectionNames(s.t.Context(), bson.M{})
		harness.Must(s.t, err)
		for _, name := range names {
			cursor, err := store.Database().Collection(name).Find(s.t.Context(), bson.M{})
			harness.Must(s.t, err)
			for cursor.Next(s.t.Context()) {
				rows = append(rows, name+" "+string(cursor.Current))
			}
			harness.Must(s.t, cursor.Err())
		}
		return rows
	}
	names, err := s.sql().Migrator().GetTables()
	harness.Must(s.t, err)
	for _, name := range names {
		var found []map[string]any
		harness.Must(s.t, s.sql().Table(name).Find(&found).Error)
		for _, row := range found {
			rows = append(rows, fmt.Sprintf("%s %s", name, row))
		}
	}
	return rows
}

func (s service) rowsOfCustomer() (found string) {
	s.t.Helper()
	for _, row := range s.dump() {
		if strings.Contains(row, customer) {
			found += row + "\n"
		}
	}
	return found
}

// eraseCustomer follows the runbook's steps for messages and the audit log.
func (s service) eraseCustomer() {
	s.t.Helper()
	text := strings.ToLower(customer)
	for _, m := range decode[operator.Matches](s.run(0, "search --json --scan-time 1h", text)).Messages {
		s.run(0, "erase --yes", m.MessageID)
	}
	s.run(0, "erase-audit --yes", text)
	if rows := s.rowsOfCustomer(); rows != "" {
		s.t.Errorf("the customer is still in:\n%s", rows)
	}
}

func TestErasureLeavesNothingAfterActionsOnMessages(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		s := startService(t, kind, newQueue(),
			harness.Subscribe("good", func(context.Context, string) error { return nil }, subscribe.Ordered()), // as a sibling, it would overtake "bad"
			harness.Subscribe("bad", func(_ context.Context, who string) error { return subscribe.Reject(errors.New("unknown: " + who)) }))
		for _, action := range []string{"cancel", "give-up --state delayed", "run-now --state delayed"} {
			s.publish("good", customer, cap.WithHeader("cap-corr-id", customer), cap.WithDelay(time.Hour))
			s.run(0, action+" --yes --correlation-id", customer)
		}
		for _, action := range []string{"delete --error", "retry --error", "retry --key", "replay --key", "replay --box published --for-group g --key"} {
			s.publish("good", customer, cap.WithKey(customer))
			s.publish("bad", customer, cap.WithKey(customer))
			s.waitIdle()
			s.run(0, action, customer, "--yes")
		}
		s.waitIdle()
		harness.Stop(t, s.bus)
		s.run(0, "pause g --reason", "a complaint of "+customer)
		s.run(0, "resume g")
		if rows := s.rowsOfCustomer(); !strings.Contains(rows, "metadata ") || !strings.Contains(rows, "cap_received ") {
			t.Fatalf("before the erasure, the dump has only:\n%s", rows)
		}
		s.run(cli.ExitNotConfirmed, "erase-audit", customer)
		s.run(cli.ExitUsage, "erase-audit --yes", " ")
		s.eraseCustomer()
		s.run(0, "audit").has("alice erase audit", "alice replay", `key="(erased)"`)
	})
}

func TestErasureLeavesNothingOfImportedMessages(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	from := newCAPTables(t, "postgres")
	from.add("published", "1", "Delayed", 0, `'2100-01-01 08:00:00'`)
	for id, state := range map[string]string{"11": "Succeeded", "12": "Failed", "13": "Scheduled"} {
		from.add("received", id, state, 50, `NULL`)
	}
	for _, table := range []string{"published", "received"} {
		from.exec(`UPDATE "cap"."`+table+`" SET "Content" = replace(replace("Content", 'slow', ?), '"Value":"', '"Value":"' || ? || ' ')`, customer, customer)
	}
	s := startService(t, "postgres", newQueue())
	harness.Stop(t, s.bus)
	s.run(0, "import --zone UTC --from", from.dsn)
	s.run(0, "import --zone Asia/Shanghai --from", from.dsn) // a correction replaces rows
	if rows := s.rowsOfCustomer(); !strings.Contains(rows, "cap_published ") || !strings.Contains(rows, "cap_received ") {
		t.Fatalf("before the erasure, the dump has only:\n%s", rows)
	}
	s.eraseCustomer()
}

func TestErasureFindsEverySpellingOfAName(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		s := startService(t, kind, newQueue())
		for _, name := range []string{"Mu\u0308ller", `Mu\u0308ller`, `M\u00fc\u006cler`, "M%C3%BC%6Cler", "M&uuml;&#108;ler", "Miller"} {
			harness.Must(t, s.bus.Publish(t.Context(), cap.NoTx, "later", json.RawMessage(`"`+name+` of Bonn"`), cap.WithDelay(time.Hour)))
		}
		s.publish("later", "a customer of Bonn", cap.WithHeader("customer", "MÜLLER"), cap.WithDelay(time.Hour))
		for _, m := range decode[operator.Matches](s.run(0, "search --json --scan-time 1h müller")).Messages {
			s.run(0, "erase --yes", m.MessageID)
		}
		if rows := strings.Join(s.dump(), "\n"); strings.Count(rows, " of Bonn") != 1 || !strings.Contains(rows, "Miller") {
			t.Errorf("only Miller should be left in:\n%s", rows)
		}
	})
}

func TestErasureLeavesNothingOfSagas(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		ctx, queue, same := t.Context(), newQueue(), func(who string) string { return who }
		checkout := saga.Definition[string]{Name: "checkout", Steps: []saga.Step[string]{
			{Name: "stock", Action: saga.Send("reserve", same), Compensate: saga.Send("release", same), Timeout: time.Hour},
			{Name: "approval", Action: saga.Await(func(*string, string) {}), Timeout: time.Hour},
			{Name: "payment", Action: saga.Send("charge", same), Timeout: time.Hour},
		}}
		group := subscribe.Group("third")
		orders, mail := startService(t, kind, queue, checkout.Coordinator(subscribe.Group("g"))), startService(t, kind, queue)
		stock := startService(t, kind, queue,
			saga.ParticipantWithResult("reserve", func(_ context.Context, who string) (string, error) { return who, nil }, group),
			saga.Participant("charge", func(_ context.Context, who string) error { return saga.Refuse("declined for " + who) }, group),
			saga.Participant("release", func(_ context.Context, who string) error { return subscribe.Reject(errors.New("kept for " + who)) }, group))
		erase := func(code int, id string) output {
			return orders.run(code, "saga erase --yes checkout "+id, "--db", "stock="+stock.dsn, "--db", "mail="+mail.dsn, "--db", "orders="+orders.dsn)
		}
		for _, id := range []string{"refused", "aborted"} {
			_, err := checkout.Start(ctx, orders.bus, cap.NoTx, id, customer)
			harness.Must(t, err)
			orders.waitFor("saga show checkout "+id, "approval action running")
			if id == "aborted" {
				orders.run(0, "saga abort checkout aborted --reason", "asked by "+customer)
			} else {
				harness.Must(t, checkout.Signal(ctx, orders.bus, cap.NoTx, id, "approval", customer))
			}
			orders.waitFor("saga show checkout "+id, "Status attention")
			erase(cli.ExitProblems, id).has("has not finished", "gocap --db", "saga abort")
			if id == "aborted" {
				orders.run(0, "saga retry --all --yes --cause", "kept for "+customer) // the audit log keeps a cause whether or not it matches
				orders.waitFor("saga show checkout "+id, "Status attention")
			}
			orders.run(0, "saga retry checkout "+id)
			orders.waitFor("saga show checkout "+id, "Status attention")
			orders.run(0, "saga resolve checkout "+id+" stock --note", "phoned "+customer)
			orders.waitFor("saga show checkout "+id, "Status compensated")
		}
		stock.waitFor("list --box received --state failed --json", "[]") // it deletes the repaired commands
		_, err := checkout.Start(ctx, orders.bus, cap.NoTx, "other", "Max")
		harness.Must(t, err)
		orders.waitFor("saga show checkout other", "approval action running") // so that no reply is under way
		for _, s := range []service{orders, stock} {
			s.waitIdle()
			if harness.Stop(t, s.bus); !strings.Contains(s.rowsOfCustomer(), "cap_sagas ") {
				t.Fatal("before the erasure, the dump lacks the customer's sagas")
			}
		}

		orders.run(0, "saga list --limit 1 --contains zoe@example.com").has("checkout aborted")
		erase(cli.ExitNotFound, "unknown")
		orders.run(0, "saga erase --yes checkout refused").has("0 markers")
		erase(0, "refused").has("2 markers")
		erase(0, "aborted").has("1 marker")
		orders.run(0, "audit").has(`note="(erased)"`, `reason="(erased)"`)
		orders.eraseCustomer()
		stock.eraseCustomer()

		orders.run(0, "saga show checkout refused").has("Status compensated", "Data (erased)", "payment action refused")
		orders.run(0, "saga show checkout other").has("Max")
		if state, err := checkout.Get(ctx, orders.bus, "refused"); err != nil || !state.Erased {
			t.Errorf("got %+v, %v", state, err)
		}
		if rows := strings.Join(stock.dump(), "\n"); !strings.Contains(rows, `"action":"refused"`) {
			t.Error("the marker has lost its outcome")
		}
	})
}
