package brokers

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	amqp091 "github.com/rabbitmq/amqp091-go"
	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/sqs"
	"github.com/capbus/gocap/transport/wmadapter"
)

// capFixtures are the layouts of .NET CAP that can keep an order.
func capFixtures() []fixture {
	return []fixture{{name: "cap-rabbit", plain: func(t *testing.T) opener {
		t.Helper()
		cfg := rabbitConfig(t)
		cfg.Queue = rabbitmq.DotNetCAP
		return rabbitOpener(t, cfg)
	}}, {name: "cap-redis", plain: func(t *testing.T) opener {
		t.Helper()
		return redisOpener(t, redis.Config{DotNetCAP: true}, goredis.UniversalOptions{Addrs: []string{runRedis(t, "port", `save ""`)}})
	}}, {name: "cap-nats", plain: func(t *testing.T) opener {
		t.Helper()
		return natsOpener(t, nats.Config{URL: startNATS(t, nil).ClientURL(), AllowLoss: true, DotNetCAP: true})
	}}, {name: "cap-kafka", plain: func(t *testing.T) opener {
		t.Helper()
		cfg, _ := kafkaConfig(t)
		return kafkaOpener(t, kafka.Config{Brokers: cfg.Brokers, Prefix: cfg.Prefix, DotNetCAP: true})
	}}}
}

// eachOrderingBroker runs a subtest in an empty namespace of each broker that can keep an order.
func eachOrderingBroker(t *testing.T, test func(*testing.T, opener)) {
	t.Helper()
	testenv.Full(t)
	for _, f := range append(fixtures(), capFixtures()...) {
		t.Run(f.name, func(t *testing.T) { test(t, f.plain(t)) })
	}
}

// A sequence publishes numbered messages with keys, and checks their order. A body is the key and the number.
type sequence struct {
	seen harness.Journal
	sent int
}

const sequenceKeys = 10

// subscription has no option but its group. Some calls are slow, so that parallel ones would overtake them.
func (s *sequence) subscription() subscribe.Subscription {
	var calls atomic.Int64
	return harness.Subscribe("order.placed", func(ctx context.Context, body string) error {
		if calls.Add(1)%7 == 0 {
			time.Sleep(10 * time.Millisecond)
		}
		return s.seen.Handle(ctx, body)
	})
}

// publish commits n messages at once. Neighbours share a key, so that competing receivers would split it.
func (s *sequence) publish(t *testing.T, bus *cap.Bus, n int) {
	t.Helper()
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		for i := s.sent; i < s.sent+n; i++ {
			key := fmt.Sprint("key", i/3%sequenceKeys)
			if err := bus.Publish(ctx, tx, "order.placed", fmt.Sprint(key, " ", i), cap.WithKey(key)); err != nil {
				return err
			}
		}
		return nil
	}))
	s.sent += n
}

func (s *sequence) wantNoneOvertaken(t *testing.T) {
	t.Helper()
	s.seen.Wait(t, s.sent)
	latest := map[string]int{}
	for _, body := range s.seen.Entries() {
		key, text, _ := strings.Cut(body, " ")
		n, err := strconv.Atoi(text)
		harness.Must(t, err)
		if before, ok := latest[key]; ok && before >= n {
			t.Fatalf("message %d of %s was handled after message %d", n, key, before)
		}
		latest[key] = n
	}
}

// startInstances starts buses that share a storage, and waits until each receives.
func startInstances(t *testing.T, n int, store storage.Storage, open opener, sub subscribe.Subscription) (buses []*cap.Bus) {
	t.Helper()
	for range n {
		bus := harness.StartBus(t, store, open(nil), harness.WithSubscriptions(sub), func(o *cap.Options) { o.Concurrency = 0 })
		testwait.Eventually(t, "the instance receives", func() bool { return bus.Health(t.Context()).Groups[0].Receivers > 0 })
		buses = append(buses, bus)
	}
	return buses
}

const lostOrderNote = "in the order of their arrival"

func TestDefaultOrderOnThreeInstances(t *testing.T) {
	t.Parallel()
	eachOrderingBroker(t, func(t *testing.T, open opener) {
		t.Helper()
		each := 100
		if open(nil).Traits().Name == "sqs" {
			each = 20 // the simulator is slow
		}
		var s sequence
		buses := startInstances(t, 3, newStore(), open, s.subscription())
		for _, bus := range buses {
			s.publish(t, bus, each)
		}
		s.wantNoneOvertaken(t)
		wantHealthy(t, buses...)
		for _, bus := range buses {
			if notes := bus.Health(t.Context()).Notes; mentions(notes, lostOrderNote) {
				t.Errorf("Health notes %q", notes)
			}
		}
	})
}

// The handler has an optimistic lock, so version 2 fails until the other publisher's version 1 has been handled.
func TestDefaultOrderIsForEachPublisher(t *testing.T) {
	t.Parallel()
	eachOrderingBroker(t, func(t *testing.T, open opener) {
		t.Helper()
		var seen, conflicts harness.Journal
		startInstances(t, 1, newStore(), open, harness.Subscribe("order.placed", func(ctx context.Context, version string) error {
			if version != strconv.Itoa(seen.Len()+1) {
				conflicts.Add(version)
				return errors.New("conflict")
			}
			return seen.Handle(ctx, version)
		}, subscribe.FailedRetryCount(10_000)))
		for _, version := range []string{"2", "1"} {
			ownService := func(o *cap.Options) { o.DefaultGroupName = "publisher-" + version } // its name identifies a publisher
			publisher := harness.StartBus(t, newStore(), open(nil), ownService)
			harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "order.placed", version, cap.WithKey("k")))
			conflicts.Wait(t, 1)
		}
		wantInOrder(t, &seen, []string{"1", "2"})
	})
}

// A failing message holds up its key in other topics only where the broker has kept an order between them.
func TestDefaultOrderOfAPattern(t *testing.T) {
	t.Parallel()
	eachOrderingBroker(t, func(t *testing.T, open opener) {
		t.Helper()
		tr, store := open(nil), newStore()
		declareGroups(t, tr, "g")
		publisher := harness.Start(t, newBus(t, tr))
		for _, topic := range []string{"order.placed", "order.paid"} { // otherwise the pattern finds them only at a refresh
			harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, topic, "creates the topic"))
		}
		waitSent(t, publisher)
		var seen, failures harness.Journal
		var repaired atomic.Bool
		startInstances(t, 1, store, open, harness.Subscribe("order.*", func(ctx context.Context, body string) error {
			if body == "placed" && !repaired.Load() {
				failures.Add(body)
				return errors.New("not yet")
			}
			return seen.Handle(ctx, body)
		}, subscribe.FailedRetryCount(10_000)))
		want := []string{"creates the topic", "creates the topic"}
		seen.Wait(t, len(want))

		harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "order.placed", "placed", cap.WithKey("k")))
		failures.Wait(t, 1)
		harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "order.paid", "paid", cap.WithKey("k")))
		if tr.Traits().OrderPerTopic {
			seen.WaitFor(t, []string{"paid"})
			want = append(want, "paid", "placed")
		} else {
			testwait.Eventually(t, "all are stored", func() bool { return len(store.Records(storage.Inbox)) == 4 })
			failures.Wait(t, failures.Len()+2)
			want = append(want, "placed", "paid")
		}
		repaired.Store(true)
		wantInOrder(t, &seen, want)
	})
}

// wantLostOrderNoted checks that a transport without ordered groups is reported at the first key, which is still handled.
func wantLostOrderNoted(t *testing.T, tr transport.Transport) {
	t.Helper()
	bus, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 3))
	if notes := bus.Health(t.Context()).Notes; mentions(notes, lostOrderNote) {
		t.Errorf("before the first key, Health notes %q", notes)
	}
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", "keyed", cap.WithKey("k")))
	seen.WaitFor(t, []string{"keyed"})
	wantNote(t, bus, lostOrderNote)
	wantNote(t, bus, "subscribe.Unordered")
}

func TestWatermillNotesTheLostOrder(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ch := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	tr := wmadapter.New(wmadapter.Config{Name: "gochannel", Publisher: ch, Subscriber: wmadapter.Shared(ch), NoQueue: true, InFlight: true, AllowLoss: true})
	t.Cleanup(func() { harness.Must(t, errors.Join(tr.Close(), ch.Close())) })
	wantLostOrderNoted(t, tr)
}

func TestSQSLayoutOfCAPNotesTheLostOrder(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	url := awssim.StartFor(t, testenv.StartMoto(t).DSN).URL
	wantLostOrderNoted(t, closing(t, sqs.New(sqs.Config{AWS: awssim.Config(url, "", nil), Account: awssim.Account, DotNetCAP: true})))
}

// existingQuorumQueue declares the queue of group "g" without a single active consumer. consumers counts its consumers.
func existingQuorumQueue(t *testing.T) (open opener, consumers func() int) {
	t.Helper()
	testenv.Full(t)
	cfg := rabbitConfig(t)
	cfg.Queue = rabbitmq.Quorum
	open = rabbitOpener(t, cfg)
	declareGroups(t, open(nil), "g")
	return open, func() (n int) {
		(&harness.Rabbit{URL: cfg.URL}).WithChannel(t, func(ch *amqp091.Channel) {
			q, err := ch.QueueDeclarePassive(cfg.AMQP.Queue.GenerateName("g.v1"), true, false, false, false, nil)
			harness.Must(t, err)
			n = q.Consumers
		})
		return n
	}
}

// This is the upgrade step: the other instances start once the first has met a key.
func TestRabbitBacklogKeepsItsOrderIfOneInstanceStartsFirst(t *testing.T) {
	t.Parallel()
	open, _ := existingQuorumQueue(t)
	var s sequence
	publisher, store := harness.Start(t, newBus(t, open(nil))), newStore()
	s.publish(t, publisher, 600)
	waitSent(t, publisher)
	startInstances(t, 1, store, open, s.subscription())
	testwait.Eventually(t, "the first key is recorded", func() bool {
		entries, err := store.Entries(t.Context(), storage.EntryQuery{Kind: "keyed-queue", Limit: 1})
		return err == nil && len(entries) > 0
	})
	startInstances(t, 2, store, open, s.subscription())
	s.wantNoneOvertaken(t)
}

// Each instance gets a share of the first keys, and returns it.
func TestRabbitFirstKeysKeepTheirOrderOnCompetingReceivers(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		open, consumers := existingQuorumQueue(t)
		var s sequence
		buses := startInstances(t, 3, newStore(), open, s.subscription())
		testwait.Eventually(t, "all instances consume", func() bool { return consumers() == len(buses) })
		outbox := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 4)
		publisher := harness.StartBus(t, outbox, open(nil), func(o *cap.Options) { o.KeyRun = 50 })
		s.publish(t, publisher, 200)
		s.wantNoneOvertaken(t)
		for _, bus := range buses {
			if notes := harness.Health(t.Context(), t, bus).Notes; mentions(notes, "behind later ones") {
				t.Errorf("the notes are %q", notes)
			}
		}
	})
}

func TestRabbitGroupHoldsNoElectionBeforeItsFirstKey(t *testing.T) {
	t.Parallel()
	open, consumers := existingQuorumQueue(t)
	var seen harness.Journal
	buses := startInstances(t, 3, newStore(), open, harness.Subscribe("order.placed", seen.Handle))
	seen.WaitFor(t, harness.PublishRange(t, buses[0], "order.placed", 0, 30))
	testwait.Eventually(t, "all instances consume", func() bool { return consumers() == len(buses) })

	harness.Must(t, buses[0].Publish(t.Context(), cap.NoTx, "order.placed", "keyed", cap.WithKey("k")))
	seen.WaitFor(t, []string{"keyed"})
	testwait.Eventually(t, "only the elected instance consumes", func() bool { return consumers() == 1 })
	wantHealthy(t, buses...)
}
