package adopting

import (
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/nats"
)

func startNATS(t *testing.T) (*server.Server, jetstream.JetStream) {
	t.Helper()
	node, err := server.NewServer(&server.Options{Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: t.TempDir(), NoSigs: true})
	harness.Must(t, err)
	node.Start()
	t.Cleanup(func() { node.Shutdown(); node.WaitForShutdown() })
	testwait.Eventually(t, "NATS is ready", func() bool { return node.ReadyForConnections(time.Second) })
	conn, err := natsgo.Connect(node.ClientURL())
	harness.Must(t, err)
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	harness.Must(t, err)
	return node, js
}

// The consumer has skipped the stream's history, and has not acknowledged its first message.
func TestGroupSkipsWhatItsConsumerHasSkipped(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	node, js := startNATS(t)
	j := new(harness.Journal)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"t.>"}})
	harness.Must(t, err)
	var old jetstream.Consumer
	for _, n := range numbers(0, 6) {
		if n == "3" {
			old, err = stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "old", FilterSubject: "t.>", DeliverPolicy: jetstream.DeliverNewPolicy, AckWait: time.Second})
			harness.Must(t, err)
		}
		_, err := js.Publish(t.Context(), "t.a", quoted(n))
		harness.Must(t, err)
	}
	_, err = old.Next()
	harness.Must(t, err)
	harness.Start(t, harness.MemoryBus(t, closing(t, nats.New(nats.Config{
		URL: node.ClientURL(), Stream: "S", Subjects: []string{"t.>"}, Consumers: map[string]string{"g.v1": "old"}, AckWait: time.Second, AllowLoss: true,
	})), harness.Subscribe("t.*.#", j.Handle)))
	wantExactly(t, j, numbers(3, 6)...)
}

func TestGroupContinuesWhereADurableConsumerStopped(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	node, js := startNATS(t)
	name, j := unique(), new(harness.Journal)
	subjects := []string{name + ".placed", name + ".paid"}
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: name, Subjects: subjects})
	harness.Must(t, err)
	durable, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "billing", FilterSubjects: subjects})
	harness.Must(t, err)
	publish := func(from, to int) {
		for i, n := range numbers(from, to) {
			_, err := js.Publish(t.Context(), subjects[i%2], quoted(n))
			harness.Must(t, err)
		}
	}
	startOld := func() jetstream.ConsumeContext {
		old, err := durable.Consume(func(m jetstream.Msg) {
			if m.DoubleAck(t.Context()) == nil {
				j.Add(unquoted(m.Data()))
			}
		})
		harness.Must(t, err)
		t.Cleanup(old.Stop)
		return old
	}
	newBus := func(consumer string) *cap.Bus {
		return harness.MemoryBus(t, closing(t, nats.New(nats.Config{
			URL: node.ClientURL(), Stream: name, Subjects: subjects, Consumers: map[string]string{"g.v1": consumer}, AllowLoss: true,
			AckWait: time.Second, RefreshInterval: 100 * time.Millisecond,
		})), harness.Subscribe(subjects[0], j.Handle), harness.Subscribe(subjects[1], j.Handle))
	}
	old := startOld()
	publish(0, 10)
	j.Wait(t, 10)
	_, err = stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "placed", FilterSubject: subjects[0]})
	harness.Must(t, err)
	wantRefusal(t, newBus("placed"), "does not read "+subjects[1])
	wantRefusal(t, newBus("biling"), "does not exist")

	bus := harness.Start(t, newBus("billing"))
	harness.WantReason(t, bus, "consumer billing is in use")
	harness.PublishRange(t, bus, subjects[0], 10, 20)
	j.Wait(t, 20)
	old.Drain()
	<-old.Closed()
	publish(20, 30)
	wantExactly(t, j, numbers(0, 30)...)

	// The way back.
	harness.Stop(t, bus)
	publish(30, 40)
	var own *jetstream.ConsumerInfo
	testwait.Eventually(t, "the acknowledgements have arrived", func() bool {
		for c := range stream.ListConsumers(t.Context()).Info() {
			if c.Config.Description == "g.v1" {
				own = c
			}
		}
		return own != nil && own.AckFloor.Stream == 30
	})
	harness.Must(t, stream.DeleteConsumer(t.Context(), "billing"))
	durable, err = stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{
		Durable: "billing", FilterSubjects: subjects, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: own.AckFloor.Stream + 1,
	})
	harness.Must(t, err)
	old = startOld()
	wantExactly(t, j, numbers(0, 40)...)
	old.Drain()
	<-old.Closed()
	groups, err := js.KeyValue(t.Context(), name+"_groups")
	harness.Must(t, err)
	harness.Must(t, stream.DeleteConsumer(t.Context(), own.Name))
	harness.Must(t, groups.Delete(t.Context(), "group."+own.Name))

	bus = harness.Start(t, newBus("billing")) // the second move
	publish(40, 50)
	wantExactly(t, j, numbers(0, 50)...)

	startOld()
	harness.WantNote(t, bus, "is also read through consumer billing")
}

// The stream also has messages that the consumer does not read, so its sequences have gaps.
func TestConsumerThatKeepsRefusingAMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, acked := range map[string]int{"nothing would be repeated": 0, "acknowledged messages would be repeated": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node, js := startNATS(t)
			stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"t", "other"}})
			harness.Must(t, err)
			for _, n := range numbers(0, 6) {
				for _, subject := range []string{"other", "t"} {
					_, err := js.Publish(t.Context(), subject, quoted(n))
					harness.Must(t, err)
				}
			}
			cfg := jetstream.ConsumerConfig{Durable: "old", FilterSubject: "t", AckWait: time.Hour}
			old, err := stream.CreateConsumer(t.Context(), cfg)
			harness.Must(t, err)
			next := func() jetstream.Msg {
				m, err := old.Next()
				harness.Must(t, err)
				return m
			}
			harness.Must(t, next().DoubleAck(t.Context()))
			refused := next()
			for range acked {
				harness.Must(t, next().DoubleAck(t.Context()))
			}
			_, err = js.Conn().RequestWithContext(t.Context(), refused.Reply(), []byte("-NAK"))
			harness.Must(t, err)
			next()
			cfg.AckWait = time.Second
			_, err = stream.UpdateConsumer(t.Context(), cfg)
			harness.Must(t, err)

			newBus := func(j *harness.Journal) *cap.Bus {
				return harness.MemoryBus(t, closing(t, nats.New(nats.Config{
					URL: node.ClientURL(), Stream: "S", Subjects: []string{"t", "other"}, Consumers: map[string]string{"g.v1": "old"}, AckWait: time.Second, AllowLoss: true,
				})), harness.Subscribe("t", j.Handle))
			}
			j, from := new(harness.Journal), 1
			if acked > 0 {
				testwait.Eventually(t, "the consumer is unused", func() bool {
					info, err := old.Info(t.Context())
					return err == nil && info.TimeStamp.Sub(*info.Delivered.Last) > time.Second
				})
				wantRefusal(t, newBus(j), "create the consumer again at sequence 11")
				harness.Must(t, stream.DeleteConsumer(t.Context(), "old"))
				cfg.DeliverPolicy, cfg.OptStartSeq = jetstream.DeliverByStartSequencePolicy, 11
				_, err = stream.CreateConsumer(t.Context(), cfg)
				harness.Must(t, err)
				from = 2 + acked
			}
			harness.Start(t, newBus(j))
			wantExactly(t, j, numbers(from, 6)...)
		})
	}
}

// The old client is between two pulls when the group first asks about its consumer.
func TestIdleConsumerBetweenTwoPullsIsNotReplaced(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	node, js := startNATS(t)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"t"}})
	harness.Must(t, err)
	old, err := stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "old"})
	harness.Must(t, err)
	pulls := js.Conn().NewInbox()
	_, err = js.Conn().SubscribeSync(pulls)
	harness.Must(t, err)
	asked := 0
	_, err = js.Conn().Subscribe("$JS.API.CONSUMER.INFO.S.old", func(*natsgo.Msg) {
		asked++
		if asked == 2 {
			_ = js.Conn().PublishRequest("$JS.API.CONSUMER.MSG.NEXT.S.old", pulls, []byte("1")) // without it, the test fails
		}
	})
	harness.Must(t, err)
	harness.Must(t, js.Conn().Flush())

	tr := nats.New(nats.Config{URL: node.ClientURL(), AllowLoss: true, Stream: "S", Subjects: []string{"t"}, Consumers: map[string]string{"g.v1": old.CachedInfo().Name}})
	harness.Start(t, harness.MemoryBus(t, closing(t, tr), harness.Subscribe("t", new(harness.Journal).Handle)))
	info, err := stream.Info(t.Context())
	harness.Must(t, err)
	if info.State.Consumers != 1 {
		t.Errorf("the stream has %d consumers, so the group reads beside the old client", info.State.Consumers)
	}
}
