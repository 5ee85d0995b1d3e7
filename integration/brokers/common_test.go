package brokers

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os/exec"
	"path/filepath"
	"sort"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/internal/rocketnode"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/transporttest"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, l := range layouts() {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			if strings.HasSuffix(l.name, "-shared") {
				testenv.Full(t)
			}
			var networks sync.Map
			transporttest.Suite{
				Wait: testwait.Timeout,
				Open: func(t *testing.T) transport.Transport {
					t.Helper()
					n := new(network)
					tr := l.prepare(t)(n)
					networks.Store(tr, n)
					return tr
				},
				Cut: func(_ *testing.T, tr transport.Transport) {
					n, _ := networks.Load(tr)
					n.(*network).cut(false)
				},
				Serial:      strings.HasPrefix(l.name, "pulsar"), // the groups of several cases overload its admin API
				SurvivesCut: l.name != "nats" && !strings.HasPrefix(l.name, "pulsar"),
				GoesBack:    l.name == "nats",
				OmitTopic:   func(topic string) bool { return l.name == "kafka" && topic == "a_b.c" }, // collides with a.b.c
			}.Run(t)
		})
	}
}

// C105: a group gets what was sent before it started, and while it was paused.
func TestLateAndPausedGroups(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, open func(*network) adapter) {
		t.Helper()
		tr, topics := open(nil), []string{"#"}
		if !tr.Traits().Wildcards {
			topics = []string{"order.placed", "order.paid"}
		}
		if tr.Traits().Routing { // it keeps messages only for the groups that it knows
			declare(t, tr, "g", topics...)
			declare(t, tr.ForVersion("v2").(adapter), "g", topics...)
		}
		send(t, tr.ForVersion("v2").(adapter).ForVersion("v1"), "order.placed", "early")
		send(t, tr.ForVersion("v2"), "order.placed", "other version")
		var seen harness.Journal
		var subs []subscribe.Subscription
		for _, topic := range topics {
			subs = append(subs, harness.Subscribe(topic, seen.Handle))
		}
		bus := harness.Start(t, newBus(t, open(nil), subs...))
		seen.Wait(t, 1)
		harness.Must(t, bus.Pause("g"))
		testwait.Eventually(t, "the receiver ends", func() bool { return bus.Health(t.Context()).Groups[0].Receivers == 0 })
		send(t, tr, "order.paid", "paused")
		harness.Must(t, bus.Resume("g"))
		seen.Wait(t, 2)
		seen.Exactly(t, []string{"early", "paused"})
	})
}

// During a deployment, an old instance must not discard a topic that only new ones have.
func TestOldInstanceKeepsNewTopic(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, open func(*network) adapter) {
		t.Helper()
		store := memstore.New(memstore.Config{})
		var seen harness.Journal
		start := func(topic string) *cap.Bus {
			return harness.StartBus(t, store, open(nil), harness.WithSubscriptions(harness.Subscribe(topic, seen.Handle)))
		}
		old, tr := start("order.placed"), open(nil)
		declare(t, tr, "g", "order.paid")
		send(t, tr, "order.paid", "paid")
		send(t, tr, "order.placed", "placed")
		seen.Wait(t, 1)
		harness.Stop(t, old)
		start("order.paid")
		seen.WaitFor(t, []string{"paid"})
	})
}

// C088, C101, C104: instances start at once and are replaced under load.
func TestRollingRestartKeepsOrder(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, open func(*network) adapter) {
		t.Helper()
		store := memstore.New(memstore.Config{})
		var ordered, plain harness.Journal
		buses := make([]*cap.Bus, 3)
		for i := range buses {
			buses[i] = harness.NewBus(t, store, open(nil), harness.WithSubscriptions(
				subscribe.To("order.placed", ordered.Handle, subscribe.Group("ordered"), subscribe.Ordered()),
				subscribe.To("order.placed", plain.Handle, subscribe.Group("plain")),
			), func(o *cap.Options) { o.ConsumerCount = 2 })
		}
		harness.Concurrently(len(buses), len(buses), func(i int) { harness.Start(t, buses[i]) })
		var want []string
		for _, bus := range buses {
			for range 50 {
				want = append(want, cap.NewID())
				harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", want[len(want)-1], cap.WithKey("k")))
			}
			ordered.Wait(t, len(want)-40)
			harness.Stop(t, bus)
			harness.Start(t, bus)
		}
		ordered.WaitFor(t, want)
		plain.WaitFor(t, want)
		plain.Exactly(t, want)
		if got := ordered.Entries(); strings.Join(got, " ") != strings.Join(want, " ") {
			t.Errorf("handled %q, want %q", got, want)
		}
	})
}

// C097: a receiver keeps its delivery beyond the lease, until it loses its connection.
func TestTakeover(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachLayout(t, func(t *testing.T, open func(*network) adapter) {
		t.Helper()
		n := new(network)
		tr := open(n)
		if tr.Traits().Routing {
			declare(t, tr, "g", "order.placed")
		}
		send(t, tr, "order.placed", "held")
		var held harness.Journal
		var receiving sync.WaitGroup
		t.Cleanup(receiving.Wait)
		receiving.Go(func() {
			src := transport.Source{Group: "g.v1", Topics: []string{"order.placed"}, Window: 5}
			_ = tr.Receive(t.Context(), src, func(context.Context, []transport.Delivery) { held.Add("held") })
		})
		held.Wait(t, 1)
		time.Sleep(lease + time.Second)
		held.Exactly(t, []string{"held"})
		n.cut(true)
		_, seen := listen(t, open(nil), "order.placed")
		seen.Wait(t, 1)
	})
}

func TestClosingAfterLostConnectionsIsNoError(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, open func(*network) adapter) {
		t.Helper()
		n := &network{}
		tr := open(n)
		testwait.Eventually(t, "the transport is connected", func() bool { return tr.Check(t.Context()) == nil })
		n.cut(false)
		harness.Must(t, tr.Close())
	})
}

// lease outlasts the pauses of a busy test machine.
const lease = 6 * time.Second

func TestOutageCostsNoAttempt(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, open func(*network) adapter) {
		t.Helper()
		n := new(network)
		bus, seen := listen(t, open(n), "order.placed", subscribe.Ordered())
		seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 1))
		n.cut(true)
		ids := harness.PublishRange(t, bus, "order.placed", 1, 10)
		testwait.Eventually(t, "Health reports the outage", func() bool {
			h := bus.Health(t.Context())
			return h.Transport != "" && !h.BrokerAway.IsZero()
		})
		n.cut(false)
		back := time.Now()
		seen.WaitFor(t, ids)
		t.Logf("resumed after %v", time.Since(back))
		op, err := bus.Operator()
		harness.Must(t, err)
		page, err := op.List(t.Context(), operator.Filter{Box: operator.Published}, operator.Page{Limit: 100})
		harness.Must(t, err)
		for _, m := range page.Messages {
			if m.Attempts > 0 {
				t.Errorf("message %s has %d failed attempts", m.ID, m.Attempts)
			}
		}
	})
}

// C094: the largest message that Publish accepts arrives.
func TestSizeLimitIncludesHeaders(t *testing.T) {
	t.Parallel()
	eachLayout(t, func(t *testing.T, open func(*network) adapter) {
		t.Helper()
		tr := open(nil)
		bus, seen := listen(t, tr, "order.placed")
		body := make([]byte, tr.Traits().MaxMessage)
		publish := func() error {
			return bus.Publish(t.Context(), cap.NoTx, "order.placed", body, cap.WithCodec(transport.Bytes))
		}
		copy(body, `"large"`+strings.Repeat(" ", len(body)))
		if err := publish(); err == nil || !strings.Contains(err.Error(), "with its headers") {
			t.Fatalf("Publish returned %v", err)
		}
		// A search in transactions that roll back saves hundreds of copies of the body.
		excess := sort.Search(4096, func(excess int) bool {
			return errors.Is(bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
				return cmp.Or(bus.Publish(ctx, tx, "order.placed", body[excess:], cap.WithCodec(transport.Bytes)), harness.ErrRollback)
			}), harness.ErrRollback)
		})
		body = body[:len(body)-excess]
		for publish() != nil {
			body = body[:len(body)-4]
		}
		seen.WaitFor(t, []string{"large"})
	})
}

func TestInvalidConfig(t *testing.T) {
	t.Parallel()
	wantRefusal(t, kafka.New(kafka.Config{Brokers: "kafka://u:" + secret + "@127.0.0.1"}), "Config.Brokers")
	wantRefusal(t, kafka.New(kafka.Config{Topic: "a b"}), "Config.Topic")
	wantRefusal(t, nats.New(nats.Config{URL: "amqp://u:" + secret + "@127.0.0.1"}), "nats://")
	wantRefusal(t, nats.New(nats.Config{AckWait: 10}), "Config.AckWait")
	wantRefusal(t, redis.New(redis.Config{URL: "redis://u:" + secret + "@127.0.0.1/orders"}), "database number")
	wantRefusal(t, redis.New(redis.Config{Stream: "all", DotNetCAP: true}), "excludes")
}

func TestProvideTransport(t *testing.T) {
	t.Parallel()
	for _, provide := range []fx.Option{
		cap.ProvideTransport(kafka.New, kafka.Config{Brokers: startKafka(t).ListenAddrs()[0]}),
		cap.ProvideTransport(nats.New, nats.Config{URL: startNATS(t, nil).ClientURL(), AllowLoss: true}),
		cap.ProvideTransport(redis.New, redis.Config{URL: testenv.Redis(t)}),
	} {
		var tr transport.Transport
		app := fxtest.New(t, fx.NopLogger, provide, fx.Populate(&tr)).RequireStart()
		harness.Must(t, tr.Check(t.Context()))
		app.RequireStop()
		if tr.Check(t.Context()) == nil {
			t.Errorf("%s was not closed", tr.Traits().Name)
		}
	}
}

//nolint:gosec // it runs the program that it has built
func TestExample(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	program := filepath.Join(t.TempDir(), "brokers")
	if out, err := exec.CommandContext(t.Context(), "go", "-C", "../..", "build", "-ldflags=-s -w", "-o", program, "./examples/brokers").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for name, address := range map[string]string{
		"memory": "", "kafka": startKafka(t).ListenAddrs()[0], "nats": startNATS(t, nil).ClientURL(), "redis": "redis://" + runRedis(t, "port", ""),
		"sqs": awssim.StartFor(t, testenv.StartMoto(t).DSN).URL, "rocketmq": rocketnode.Shared(t).URL(rocketnode.Admin),
	} {
		cmd := exec.CommandContext(t.Context(), program, "-transport", name, "-address", address, "-db", harness.SQLitePath(t))
		var logged strings.Builder
		examplelog.Check(t, &logged, "the broker weakens a guarantee") // it describes the durability and retention of each test broker
		cmd.Stderr = io.MultiWriter(&logged, t.Output())
		if out, err := cmd.Output(); err != nil || string(out) != "order placed\norder paid\norder shipped\n" {
			t.Errorf("%s printed %q and ended with %v", name, out, err)
		}
	}
}
