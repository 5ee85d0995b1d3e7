package delivery

import (
	"context"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// onNewTables returns the options of an instance of the group g that has tables of its own.
func onNewTables(t *testing.T, rabbit *harness.Rabbit, j *harness.Journal, opts ...subscribe.Option) cap.Options {
	t.Helper()
	return harness.Options(memstore.New(memstore.Config{}), nil, rabbit.Clone(t).Options, harness.WithSubscriptions(harness.Subscribe("order", j.Handle, opts...)))
}

func busOf(t *testing.T, opts cap.Options) *cap.Bus {
	t.Helper()
	bus, err := cap.New(opts)
	harness.Must(t, err)
	return bus
}

// startReceiving starts a bus, and waits until the broker counts its consumer.
func startReceiving(t *testing.T, rabbit *harness.Rabbit, opts cap.Options) *cap.Bus {
	t.Helper()
	bus := harness.Start(t, busOf(t, opts))
	testwait.Eventually(t, "the queue has a consumer", func() bool {
		n, err := rabbit.Consumers(t.Context(), transport.Source{Group: rabbit.Queue("g")})
		return n > 0 && err == nil
	})
	return bus
}

func TestOtherDatabaseTakesNoMessagesOfARunningGroup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rabbit := harness.NewRabbit(t)
	var onStaging, onLaptop harness.Journal
	staging := startReceiving(t, rabbit, onNewTables(t, rabbit, &onStaging))
	laptop := busOf(t, onNewTables(t, rabbit, &onLaptop))
	if err := laptop.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "these tables have never had the group g") {
		t.Fatalf("Start returned %v", err)
	}

	harness.Stop(t, staging) // a move after a stop
	harness.Start(t, laptop)
	harness.Must(t, laptop.Publish(t.Context(), cap.NoTx, "order", "7"))
	onLaptop.Wait(t, 1)
}

func TestOtherDatabaseMayReadAnAdoptedQueue(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, kind := range []rabbitmq.QueueKind{rabbitmq.AsIs, rabbitmq.DotNetCAP, rabbitmq.Classic} {
		t.Run(kind.String(), func(t *testing.T) {
			t.Parallel()
			rabbit := harness.NewRabbit(t)
			adopting := func(kind rabbitmq.QueueKind, opts ...subscribe.Option) cap.Options {
				cfg := rabbitmq.Config{URL: rabbit.URL, Exchange: "gocap-test", Queue: kind}
				if kind == rabbitmq.Classic {
					cfg.Queues = map[string]string{rabbit.Queue("g"): rabbit.Queue("g")}
				}
				tr := rabbitmq.New(cfg)
				t.Cleanup(func() { harness.Must(t, tr.Close()) })
				o := onNewTables(t, rabbit, new(harness.Journal), opts...)
				o.Transport = tr
				return o
			}
			declared := kind
			if kind == rabbitmq.AsIs {
				declared = rabbitmq.Classic
			}
			startReceiving(t, rabbit, adopting(declared, subscribe.Unordered())) // it stands for the other program
			harness.Start(t, busOf(t, adopting(kind)))
		})
	}
}

func TestOtherDatabaseForEachUnorderedPod(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rabbit := harness.NewRabbit(t)
	startReceiving(t, rabbit, onNewTables(t, rabbit, new(harness.Journal), subscribe.Unordered()))
	harness.Start(t, busOf(t, onNewTables(t, rabbit, new(harness.Journal), subscribe.Unordered())))
}

func TestOtherDatabasesOfShardsStartBesideARunningGroup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rabbit := harness.NewRabbit(t)
	unsharded := onNewTables(t, rabbit, new(harness.Journal))
	startReceiving(t, rabbit, unsharded)
	shards, err := capshard.New(capshard.Config{
		Options: onNewTables(t, rabbit, new(harness.Journal)),
		Shards:  map[string]storage.Storage{"old": unsharded.Storage, "new": memstore.New(memstore.Config{})},
		ShardOf: func(context.Context, *cap.Message) (string, error) { return "old", nil },
	})
	harness.Must(t, err)
	harness.Must(t, shards.Start(t.Context()))
	harness.Stopped(t, shards.Stop(t.Context()))
}
