package delivery

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestSentMeansConfirmed: while the broker has messages and its confirms are
// on their way, no message counts as sent.
func TestSentMeansConfirmed(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	other := r.Queue("other") // shows what has reached the broker
	var j harness.Journal
	store := harness.NewStore(t, "postgres")
	bus := harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "first"))
	j.Wait(t, 1)
	harness.WaitIdle(t, store.DB())
	r.WithChannel(t, func(ch *amqp091.Channel) {
		_, err := ch.QueueDeclare(other, true, false, false, false, nil)
		harness.Must(t, err)
		harness.Must(t, ch.QueueBind(other, "t", r.Exchange, false, nil))
	})
	unmute := r.Mute()
	defer unmute()
	want := harness.PublishRange(t, bus, "t", 0, 50)
	testwait.Eventually(t, "the broker has some", func() bool { return r.Ready(t, other) > 0 })
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published WHERE status = 2"); n != 1 {
		t.Errorf("%d messages count as sent without a confirm", n-1)
	}
	unmute()
	j.Wait(t, len(want)+1)
	harness.WaitIdle(t, store.DB())
	j.Exactly(t, append(want, "first"))
}

// TestInstancesThatStartTogetherAllReceive: instances that start at once on an empty broker, and
// come and go, all receive; nothing is lost, and none reports a failure.
func TestInstancesThatStartTogetherAllReceive(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	first := harness.NewRabbit(t)
	var log harness.LogBuffer
	var j harness.Journal
	store := harness.NewStore(t, "postgres")
	harness.Must(t, store.Migrate(t.Context()))
	const instances = 8
	var want []string
	for round := range 3 {
		buses := make([]*cap.Bus, instances)
		harness.Concurrently(instances, instances, func(i int) {
			r := first.Clone(t)
			buses[i] = harness.NewBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), harness.WithLog(&log, slog.LevelError))
			if err := buses[i].Start(t.Context()); err != nil {
				t.Error(err)
			}
		})
		for _, bus := range buses {
			for i := range 5 {
				id := fmt.Sprint(round, "-", len(want), "-", i)
				want = append(want, id)
				harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", id))
			}
			testwait.Eventually(t, "it receives", func() bool {
				h := bus.Health(t.Context())
				return len(h.Groups) == 1 && h.Groups[0].Receivers == 1
			})
		}
		harness.Concurrently(instances, instances, func(i int) {
			if err := buses[i].Stop(context.WithoutCancel(t.Context())); err != nil {
				t.Error(err)
			}
		})
	}
	harness.StartBus(t, store, nil, first.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
	j.WaitExactly(t, store.DB(), want)
	if text := log.String(); text != "" {
		t.Errorf("somebody reports:\n%s", strings.TrimSpace(text))
	}
}

// TestGroupGetsMessagesFromItsFirstStartOn: an unroutable message waits for the
// first group. Each group gets what is published after its first start, even while it
// is stopped.
func TestGroupGetsMessagesFromItsFirstStartOn(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, broker := range map[string]func(t *testing.T) func(*cap.Options){
		"memqueue": func(*testing.T) func(*cap.Options) {
			return harness.WithQueue(memqueue.New(memqueue.Config{Linger: time.Minute}))
		}, // longer than any restart
		"rabbitmq": func(t *testing.T) func(*cap.Options) { t.Helper(); return harness.NewRabbit(t).Options },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			change := broker(t)
			publisher := harness.StartBus(t, harness.OpenSQLite(t, harness.SQLitePath(t)), nil, change, harness.WithSubscriptions(), harness.WithQuickRetry)
			harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "t", "before all"))
			var one, two harness.Journal
			consumer := func(group string, j *harness.Journal) *cap.Bus {
				return harness.NewBus(t, harness.OpenSQLite(t, harness.SQLitePath(t)), nil, change, harness.WithSubscriptions(subscribe.To("t", j.Handle, subscribe.Group(group))))
			}
			harness.Start(t, consumer("handled", &one))
			one.WaitFor(t, []string{"before all"})
			second := consumer("effects", &two)
			harness.Must(t, testenv.Started(t.Context(), second))
			harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "t", "to both"))
			one.WaitFor(t, []string{"to both"})
			two.WaitFor(t, []string{"to both"})
			harness.Must(t, second.Stop(context.WithoutCancel(t.Context())))
			harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "t", "while stopped"))
			one.WaitFor(t, []string{"while stopped"})
			harness.Must(t, testenv.Started(t.Context(), second))
			two.WaitFor(t, []string{"while stopped"})
			harness.Must(t, second.Stop(context.WithoutCancel(t.Context())))
			one.Exactly(t, []string{"before all", "to both", "while stopped"})
			two.Exactly(t, []string{"to both", "while stopped"})
		})
	}
}

// TestSlowInstanceLeavesTheQueueToOthers: an instance whose handlers are slow fills its inbox up to
// MaxInboxBacklog, and leaves the rest in the queue to others. These have another database, so they need competing receivers.
func TestSlowInstanceLeavesTheQueueToOthers(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	r := harness.NewRabbit(t)
	const all = 6000
	var a, b atomic.Int64
	hold := make(chan struct{})
	store := harness.NewStore(t, "postgres")
	slow := func(n *atomic.Int64) func(context.Context, string) error {
		return func(ctx context.Context, _ string) error {
			select {
			case <-hold:
			case <-ctx.Done():
				return ctx.Err()
			}
			n.Add(1)
			return nil
		}
	}
	one := harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", slow(&a), subscribe.Unordered())),
		func(o *cap.Options) { o.MaxInboxBacklog = 500 })
	harness.PublishRange(t, one, "t", 0, all)
	testwait.Eventually(t, "all are in the queue or taken", func() bool {
		return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published WHERE status <> 2") == 0
	})
	taken := func() int { return all - r.Ready(t, r.Queue("g")) }
	last, since := taken(), time.Now()
	testwait.Eventually(t, "it takes no more", func() bool {
		if n := taken(); n != last {
			last, since = n, time.Now()
		}
		return time.Since(since) > time.Second
	})
	t.Logf("%d of %d were taken", last, all)
	if last > all*2/3 { // the bound in docs/sizing.md, and a prefetch of 750
		t.Errorf("%d of %d messages were taken by an instance that does not handle any", last, all)
	}
	other := harness.NewStore(t, "mariadb")
	harness.StartBus(t, other, nil, r.Clone(t).Options, harness.WithSubscriptions(harness.Subscribe("t", slow(&b), subscribe.Unordered())))
	testwait.Eventually(t, "the other takes some", func() bool { return harness.Int(t, other.DB(), "SELECT count(*) FROM cap_received") > all/10 })
	close(hold)
	handled := func() int { return int(a.Load() + b.Load()) }
	testwait.WhileProgressing(t, "all are handled", handled, func() bool { return handled() == all })
	if b.Load() < all/10 {
		t.Errorf("the second instance handled %d of %d", b.Load(), all)
	}
}

// TestOversizeMessageFailsAloneOnRabbitMQ: a broker that closes the channel for a message that
// is larger than it allows gets all others; the large one ends failed at once, with the
// broker's reason.
func TestOversizeMessageFailsAloneOnRabbitMQ(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	r := harness.NewRabbitAt(t, testenv.StartRabbitMQ(t, "max_message_size=65536").DSN)
	var j harness.Journal
	failed := make(chan cap.FailedInfo, 10)
	store := harness.NewStore(t, "postgres")
	bus := harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(harness.Subscribe("#", j.Handle)), func(o *cap.Options) {
		o.FailedThresholdCallback = func(_ context.Context, info cap.FailedInfo) { failed <- info }
	})
	big := strings.Repeat("x", 100_000)
	var want []string
	harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
		for i := range 100 {
			if i == 50 {
				if err := bus.Publish(ctx, tx, "t", big); err != nil {
					return err
				}
			}
			want = append(want, fmt.Sprint(i))
			if err := bus.Publish(ctx, tx, []string{"t", "other"}[i%2], fmt.Sprint(i)); err != nil {
				return err
			}
		}
		return nil
	}))
	j.Wait(t, len(want))
	select {
	case info := <-failed:
		if info.Attempts != 1 || !strings.Contains(info.LastError, "65536") {
			t.Errorf("after %d attempts: %s", info.Attempts, info.LastError)
		}
	case <-time.After(testwait.Timeout):
		t.Fatal("the large message does not end")
	}
	harness.WaitIdle(t, store.DB())
	j.Exactly(t, want)
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published WHERE retries > 0"); n != 1 || len(failed) > 0 {
		t.Errorf("%d messages were charged with an attempt, want the large one; %d further callbacks", n, len(failed))
	}
}

// TestOneGroupWithManyPatterns: over RabbitMQ, where the queue of a group gets one
// copy of a message, each subscription that matches has a row; one that fails
// runs again by itself.
func TestOneGroupWithManyPatterns(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	patterns := []string{"order.#", "order.*.paid", "#", "order.eu-west_1.paid", "order.*", "*.*.*"}
	var j harness.Journal
	var subs []subscribe.Subscription
	for _, pattern := range patterns {
		subs = append(subs, subscribe.To(pattern, func(ctx context.Context, id string) error {
			info, _ := cap.InfoFromContext(ctx)
			j.Add(fmt.Sprint(pattern, " ", id))
			if pattern == "#" && info.Attempt < 4 {
				return harness.ErrRollback
			}
			return nil
		}, subscribe.Group("handled")))
	}
	s := harness.StartShop(t, harness.SQLitePath(t), r.Options, harness.WithSubscriptions(subs...))
	harness.Must(t, s.Bus.Publish(t.Context(), cap.NoTx, "order.eu-west_1.paid", "1"))
	harness.Must(t, s.Bus.Publish(t.Context(), cap.NoTx, "order", "2"))
	harness.Must(t, s.Bus.Publish(t.Context(), cap.NoTx, "order..paid", "3"))
	testwait.Eventually(t, "all are stored", func() bool { return harness.Int(t, s.Store.DB(), "SELECT count(*) FROM cap_received") == 5+2+4 })
	harness.WaitIdle(t, s.Store.DB())
	var want []string
	for pattern, ids := range map[string]string{
		"order.#": "1 2 3", "order.*.paid": "1 3", "#": "1 1 1 1 2 2 2 2 3 3 3 3", "order.eu-west_1.paid": "1", "*.*.*": "1 3",
	} {
		for id := range strings.FieldsSeq(ids) {
			want = append(want, pattern+" "+id)
		}
	}
	j.Exactly(t, want)
}

// TestRabbitMQ runs the shop end to end. The broker is unreachable at the start,
// connections are cut with messages in flight, and each effect happens once.
func TestRabbitMQ(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	r.ResetNetwork(false)
	s := harness.StartShop(t, harness.SQLitePath(t), r.Options)
	const n = 40
	place := func(from, to int) {
		for i := from; i < to; i++ {
			harness.Must(t, s.Place(t.Context(), fmt.Sprint(i), nil))
		}
	}
	place(0, n/4)
	if h := harness.Int(t, s.Store.DB(), "SELECT count(*) FROM effects"); h != 0 {
		t.Errorf("%d effects without a broker", h)
	}
	r.ResetNetwork(true)
	for i := 1; i < 4; i++ {
		place(n*i/4, n*(i+1)/4)
		r.ResetNetwork(true) // what there was is cut
	}
	// A message may be settled in the outbox, and be with the broker only.
	testwait.Eventually(t, "all have arrived", func() bool { return harness.Int(t, s.Store.DB(), "SELECT count(*) FROM cap_received") >= 5*n })
	harness.WaitIdle(t, s.Store.DB()) // as slow as the machine is
	harness.VerifyShop(t, s.Store.DB())
	if fails := harness.Strings(t, s.Store.DB(), "SELECT last_error FROM cap_published WHERE retries > 0"); len(fails) > 0 {
		t.Errorf("a network outage counted as an attempt: %v", fails)
	}
}

// TestRabbitMQForeignMessages arrive once: handled where topic and id can be
// known, else stored as failed with their bodies. None goes round and round.
func TestRabbitMQForeignMessages(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	s := harness.StartShop(t, harness.SQLitePath(t), r.Options)
	r.WithChannel(t, func(ch *amqp091.Channel) {
		put := func(key string, p amqp091.Publishing) { r.Put(t, ch, key, p) }
		// .NET CAP, which numbers its messages; without headers; without an id.
		put("order.placed", amqp091.Publishing{MessageId: "42", Body: []byte(`{"ID":"dotnet"}`), Headers: amqp091.Table{
			transport.HeaderID: "42", transport.HeaderTopic: "order.placed", transport.HeaderReplyTo: nil, transport.HeaderCorrelation: int32(0),
		}})
		put("order.placed", amqp091.Publishing{MessageId: "43", Body: []byte(`{"ID":"bare"}`), ContentType: "application/json"})
		put("order.placed", amqp091.Publishing{Body: []byte(`{"ID":"anonymous"}`)})
		// Messages that no subscription can handle.
		put("order.\xff", amqp091.Publishing{MessageId: "44", Body: []byte("\xff\x00 body")})
		put("order.placed", amqp091.Publishing{MessageId: "45", Body: []byte("<xml/>"), ContentType: "application/xml"})
		put("order.unknown", amqp091.Publishing{MessageId: "46"})
	})
	testwait.Eventually(t, "all have come", func() bool { // six to one group or more, and three that were charged
		return harness.Int(t, s.Store.DB(), "SELECT count(DISTINCT message_id) FROM cap_received") >= 9
	})
	harness.WaitIdle(t, s.Store.DB())
	got := harness.Strings(t, s.Store.DB(), "SELECT id FROM effects")
	slices.Sort(got)
	if strings.Join(got, " ") != "anonymous bare dotnet" {
		t.Errorf("effects of %v", got)
	}
	if n := harness.Int(t, s.Store.DB(), "SELECT count(*) FROM cap_received WHERE body = ? AND last_error <> ''", []byte("\xff\x00 body")); n != 1 {
		t.Errorf("the message whose topic is not UTF-8 is stored %d times as failed, with its body", n)
	}
	if n := harness.Int(t, s.Store.DB(), "SELECT count(*) FROM cap_received WHERE message_id = '45' AND CAST(body AS TEXT) = '<xml/>'"); n < 2 {
		t.Errorf("the message that cannot be decoded is stored %d times with its body", n)
	}
	harness.Must(t, s.Bus.Stop(context.WithoutCancel(t.Context())))
	r.WithChannel(t, func(ch *amqp091.Channel) {
		for _, group := range []string{"effects", "handled", "retried"} {
			// A quorum queue hears of the end of a channel after whoever has closed it.
			testwait.Eventually(t, "queue "+group+" has no message and no consumer after the stop", func() bool {
				q, err := ch.QueueDeclarePassive(r.Queue(group), true, false, false, false, nil)
				harness.Must(t, err)
				return q.Messages == 0 && q.Consumers == 0
			})
		}
	})
}
