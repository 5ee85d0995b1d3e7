package brokers

import (
	"context"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

func wantNoLoss(t *testing.T, auditors ...transport.Auditor) {
	t.Helper()
	for _, auditor := range auditors {
		if losses := auditor.Audit(t.Context()).Losses; len(losses) > 0 {
			t.Errorf("reported %q", losses)
		}
	}
}

// Each instance after the first finds in the database that the group has been declared.
func TestNATSInstancesThatWaitForAPredecessorReportNoLoss(t *testing.T) {
	t.Parallel()
	for name, predecessor := range map[string]func(*testing.T, *nats.Config) (stop func()){
		"a durable consumer": func(t *testing.T, cfg *nats.Config) func() {
			t.Helper()
			cfg.Stream = "order"
			cfg.Subjects = []string{"order.>"}
			cfg.Consumers = map[string]string{"g.v1": "old"}
			stream, err := natsClient(t, cfg.URL).CreateStream(t.Context(), jetstream.StreamConfig{Name: cfg.Stream, Subjects: cfg.Subjects})
			harness.Must(t, err)
			old, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "old", FilterSubject: "order.placed"})
			harness.Must(t, err)
			reading, err := old.Consume(func(jetstream.Msg) {})
			harness.Must(t, err)
			return reading.Stop
		},
		".NET CAP": func(t *testing.T, cfg *nats.Config) func() {
			t.Helper()
			cfg.DotNetCAP = true
			return startCAPOnNATS(t, cfg.URL, "g.v1", "order.placed").conn.Close
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, _ := natsConfig(t)
			cfg.AckWait = time.Second
			stop := predecessor(t, &cfg)
			src := transport.Source{Group: "g.v1", Topics: []string{"order.placed"}}
			first := closing(t, nats.New(cfg))
			harness.Must(t, first.Declare(t.Context(), src))
			src.Declared = src.Topics
			second := closing(t, nats.New(cfg))
			harness.Must(t, second.Declare(t.Context(), src))
			wantNoLoss(t, first, second)

			stop()
			third := closing(t, nats.New(cfg))
			send(t, third, "order.placed", "placed")
			src.Window = 1
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			testwait.Eventually(t, "the group takes over", func() bool {
				return third.Receive(ctx, src, func(context.Context, []transport.Delivery) { cancel() }) == nil
			})
			wantNoLoss(t, first, second, third)
		})
	}
}

func TestNATSMissingGroupWithoutAPredecessorIsALoss(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	cfg.Stream = "order"
	cfg.Subjects = []string{"order.>"}
	cfg.Consumers = map[string]string{"g.v1": "old"}
	tr := closing(t, nats.New(cfg))
	topics := []string{"order.placed"}
	harness.Must(t, tr.Declare(t.Context(), transport.Source{Group: "g.v1", Topics: topics, Declared: topics}))
	if losses := tr.Audit(t.Context()).Losses; !mentions(losses, "disappeared") {
		t.Errorf("reported %q", losses)
	}
}

func TestNATSOldMessagesOfAnAddedTopicExpireWithoutALoss(t *testing.T) {
	t.Parallel()
	for _, creator := range []string{"gocap", "others"} {
		t.Run(creator, func(t *testing.T) {
			t.Parallel()
			cfg, js := natsConfig(t)
			if creator == "others" {
				_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}})
				harness.Must(t, err)
			}
			g := newNATSGroup(t, cfg, false)
			stop := g.start("a")
			stream, err := js.Stream(t.Context(), "gocap")
			harness.Must(t, err)
			limited := stream.CachedInfo().Config
			limited.MaxAge = time.Hour
			_, err = js.UpdateStream(t.Context(), limited)
			harness.Must(t, err)
			send(t, g.sender, "b", "old")
			send(t, g.sender, "a", "handled")
			g.want("handled")
			stop()
			send(t, g.sender, "b", "from just before the subscription")

			added := closing(t, nats.New(cfg))
			expire := func() {
				harness.Must(t, stream.Purge(t.Context())) // as max_age does
				declare(t, added, "g", "a", "b")
			}
			declare(t, added, "g", "a", "b")
			expire()
			wantNoLoss(t, added)

			send(t, g.sender, "b", "unread")
			expire()
			if losses := added.Audit(t.Context()).Losses; !mentions(losses, "a limit or a purge") {
				t.Errorf("reported %q", losses)
			}
		})
	}
}

func TestNATSMessagesFromBeforeANewGroupExpireWithoutALoss(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}, MaxAge: time.Hour})
	harness.Must(t, err)
	g := newNATSGroup(t, cfg, true)
	send(t, g.sender, "a", "expires", "old")
	tr := closing(t, nats.New(cfg))
	declare(t, tr, "g", "a")
	declare(t, tr, "stopped", "a")
	harness.Must(t, stream.Purge(t.Context(), jetstream.WithPurgeSequence(2))) // as max_age does
	declare(t, tr, "g", "a")
	declare(t, tr, "stopped", "a")
	wantNoLoss(t, tr)
	g.start("a")
	send(t, g.sender, "a", "new")
	g.want("old", "new")

	harness.Must(t, stream.Purge(t.Context()))
	declare(t, tr, "stopped", "a")
	if losses := tr.Audit(t.Context()).Losses; !mentions(losses, "group stopped.v1 may not have received") {
		t.Errorf("reported %q", losses)
	}
}

func TestNATSLogsThatAGroupReadsTheStreamAgain(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	var log harness.LogBuffer
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	g := newNATSGroup(t, cfg, false)
	send(t, g.sender, "b", "old")
	send(t, g.sender, "a", "second", "third")
	stop := g.start("a")
	g.want("second", "third")
	stop()
	declare(t, g.sender, "g", "a", "without.messages")
	g.start("a", "b")
	g.want("second", "third", "old")
	if text := log.String(); strings.Count(text, "new messages wait") != 1 || !strings.Contains(text, "from=1 to=3") {
		t.Errorf("the log is %q", text)
	}
}

func TestNATSRefusalOfASagasTopicGivesTheCommandThatAddsIt(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	cfg.Stream = "shop"
	cfg.Subjects = []string{"order.>", "saga.>"}
	existing := jetstream.StreamConfig{Name: "shop", Subjects: []string{"order.>"}}
	_, err := js.CreateStream(t.Context(), existing)
	harness.Must(t, err)
	purchase := saga.Definition[string]{Name: "purchase", Steps: []saga.Step[string]{
		{Name: "charge", Action: saga.Send("order.charge", func(id string) string { return id })},
	}}
	newShop := func() *cap.Bus {
		return newBus(t, closing(t, nats.New(cfg)), purchase.Coordinator(), saga.Participant("order.charge", func(context.Context, string) error { return nil }))
	}
	err = newShop().Start(t.Context())
	if err == nil {
		t.Fatal("the bus has started")
	}
	command := regexp.MustCompile("`nats stream edit shop --subjects '(.*?)'`").FindStringSubmatch(err.Error())
	if command == nil || strings.Contains(err.Error(), "Config.Subjects") {
		t.Fatalf("Start returned %v", err)
	}

	existing.Subjects = strings.Split(command[1], ",")
	_, err = js.UpdateStream(t.Context(), existing)
	harness.Must(t, err)
	bus := harness.Start(t, newShop())
	_, err = purchase.Start(t.Context(), bus, cap.NoTx, "7", "7")
	harness.Must(t, err)
	_, err = purchase.Wait(t.Context(), bus, "7")
	harness.Must(t, err)
}
