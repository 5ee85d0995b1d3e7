package cli

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/subscribe"
)

func wantDifferences(o output, want ...string) {
	o.t.Helper()
	var got []string
	for _, d := range decode[struct{ Differences []map[string]string }](o).Differences {
		got = append(got, strings.TrimSpace(d["message_id"]+" "+d["finding"]+" "+d["group"]))
	}
	harness.SameElements(o.t, got, want)
}

func rejectBad(_ context.Context, body string) error {
	if body == "bad" {
		return subscribe.Reject(errors.New("declined"))
	}
	return nil
}

func TestReconcile(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		// The publisher's own subscription takes the messages from before the consumer's.
		queue := newQueue()
		publisher := startService(t, kind, queue, harness.Subscribe("*", rejectBad), harness.Subscribe("refund.*", rejectBad))
		lost, lostTopic, foreign := publisher.publish("order", "lost"), publisher.publish("refund.eu", "lost"), publisher.publish("other", "")
		publisher.waitIdle()
		var mail harness.Journal
		consumer := startService(t, map[string]string{"sqlite": "sqlite", "postgres": "mariadb", "mariadb": "postgres", "mongodb": "mongodb"}[kind], queue,
			subscribe.To("order", rejectBad, subscribe.Group("billing")), subscribe.To("refund.*", rejectBad, subscribe.Group("billing")),
			subscribe.To("order", mail.Handle, subscribe.Group("mail")))
		publisher.publish("order", "good")
		bad := publisher.publish("order", "bad")
		publisher.waitIdle()
		consumer.waitIdle()
		reconcile := func(code int, flags string) output {
			until := time.Now().Add(time.Minute).Format(time.RFC3339)
			return publisher.run(code, "reconcile --until "+until+" "+flags, "--consumer-db", consumer.dsn)
		}

		wantDifferences(reconcile(cli.ExitProblems, "--json"),
			lost+" not-received billing", lost+" not-received mail", lostTopic+" not-received billing", bad+" not-handled billing")
		reconcile(cli.ExitProblems, "").has("not-handled failed declined", "Compared 4 messages", "1 fully handled", "Skipped 1 message of topic other")
		wantDifferences(reconcile(cli.ExitProblems, "--json --topic other"), foreign+" not-received")
		wantDifferences(reconcile(cli.ExitProblems, "--json --group mail --retention 1ns"), lost+" unknown mail")
		reconcile(cli.ExitProblems, "--group misspelled").has("none of the messages could be compared")
		reconcile(0, "--until 30m").has("Compared 0 messages")

		publisher.run(0, "replay --box published --yes", lost, lostTopic)
		publisher.waitIdle()
		consumer.waitExactly(&mail, "lost", "good", "bad")
		reconcile(0, "--group mail").has("3 fully handled")

		// Without a running consumer, its inbox shows which groups take a topic.
		harness.Stop(t, publisher.bus)
		harness.Stop(t, consumer.bus)
		unsent, unroutable := publisher.publish("refund.eu", ""), publisher.publish("no.such.topic", "")
		publisher.publish("order", "", cap.WithDelay(time.Hour))
		wantDifferences(reconcile(cli.ExitProblems, "--json"), bad+" not-handled billing", unsent+" not-sent billing", unroutable+" not-sent")
	})
}

func TestReconcileSkipsGroupsWithoutAnInbox(t *testing.T) {
	t.Parallel()
	var handled harness.Journal
	s := service{t: t, dsn: harness.SQLitePath(t)}
	s.store = harness.OpenSQLite(t, s.dsn)
	s.bus = harness.StartBus(t, s.store, nil, harness.NewRabbit(t).Options, func(o *cap.Options) { o.TopicNamePrefix = "eu" },
		harness.WithSubscriptions(harness.Subscribe("order", handled.Handle),
			subscribe.To("order", handled.Handle, subscribe.Group("retried"), subscribe.BrokerRetry(0, 0))))
	s.waitFor("instances", "retried")
	s.publish("order", "1")
	s.waitExactly(&handled, "1", "1")
	s.run(0, "reconcile --until 2999-01-01 --consumer-db", s.dsn).has("1 fully handled", "Skipped group retried")
}
