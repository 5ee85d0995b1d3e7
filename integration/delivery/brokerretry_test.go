package delivery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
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
	"github.com/capbus/gocap/transport/rabbitmq"
)

// TestBrokerRetryOnRabbitMQ: a failing message is retried, then parked with one
// callback, and handled after Unpark.
func TestBrokerRetryOnRabbitMQ(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	var failed, seen harness.Journal
	var fixed atomic.Bool
	note := func(what string) subscribe.Middleware {
		return func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				info, _ := cap.InfoFromContext(ctx)
				seen.Add(fmt.Sprintf("%s %d", what, info.Attempt))
				return next.Handle(ctx, m)
			})
		}
	}
	option := subscribe.BrokerRetry(2, 200*time.Millisecond)
	bus := startRetryBus(t, r, func(info cap.FailedInfo) {
		failed.Add(fmt.Sprintf("%s %s %s %d %s", info.Kind, info.Message.Topic, info.Group, info.Attempts, info.LastError))
	},
		subscribe.To("broken", func(ctx context.Context, _ harness.Order) error {
			if _, err := cap.TxFromContext(ctx); !errors.Is(err, cap.ErrNoTx) || !strings.Contains(err.Error(), "no inbox") {
				t.Errorf("inbox transaction: %v", err)
			}
			if err := cap.Publish(ctx, nil, "later", harness.Order{}); !errors.Is(err, cap.ErrNoTx) {
				t.Errorf("publish in the inbox transaction: %v", err)
			}
			if fixed.Load() {
				return nil
			}
			return errors.New("out of order")
		}, option, subscribe.With(note("broken"))),
		subscribe.To("flaky", func(ctx context.Context, _ harness.Order) error {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
				return errors.New("not now")
			}
			return nil
		}, option, subscribe.With(note("flaky"))),
		subscribe.To("refused.#", func(context.Context, harness.Order) error { return subscribe.Reject(errors.New("never")) }, option, subscribe.With(note("refused"))))
	broken := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "broken", harness.Order{ID: "1"}, cap.WithID(broken)))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "flaky", harness.Order{ID: "2"}))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "refused.x.y", harness.Order{ID: "3"}))
	testwait.Eventually(t, "two are parked", func() bool { return failed.Len() == 2 })
	testwait.Eventually(t, "all attempts", func() bool { return seen.Len() == 5 })
	wantSame(t, &seen, "broken 1, broken 2, flaky 1, flaky 2, refused 1")
	wantSame(t, &failed, "subscribe broken third 2 out of order, subscribe refused.x.y third 1 never")

	fixed.Store(true)
	p, err := r.ForVersion(r.Version).(*rabbitmq.Transport).Unpark(t.Context(), r.Queue("third"), broken)
	harness.Must(t, err)
	if p.Attempts != 2 || p.Reason != "out of order" || p.Message.Topic != "broken" {
		t.Errorf("parked was %+v", p)
	}
	testwait.Eventually(t, "it is handled", func() bool { return seen.Len() == 6 })
	wantSame(t, &seen, "broken 1, broken 1, broken 2, flaky 1, flaky 2, refused 1")
}

// TestBrokerRetryLosesNothing: buses stop under load and the network is cut; what
// was published is handled, and none of it counts as a failure.
func TestBrokerRetryLosesNothing(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	r := harness.NewRabbit(t)
	const n = 300
	var mu sync.Mutex
	handled := map[string]int{}
	sub := subscribe.To("work", func(ctx context.Context, o harness.Order) error {
		if info, _ := cap.InfoFromContext(ctx); info.Attempt != 1 {
			t.Errorf("attempt %d", info.Attempt)
		}
		timer := time.NewTimer(5 * time.Millisecond)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		mu.Lock()
		defer mu.Unlock()
		handled[o.ID]++
		return nil
	}, subscribe.BrokerRetry(1, time.Minute))
	onFailed := func(info cap.FailedInfo) { t.Errorf("parked: %s", info.LastError) }
	count := func() (ids, runs int) {
		mu.Lock()
		defer mu.Unlock()
		for _, k := range handled {
			runs += k
		}
		return len(handled), runs
	}
	bus := startRetryBus(t, r, onFailed, sub)
	for i := range n {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "work", harness.Order{ID: fmt.Sprint(i)}))
	}
	for i := range 3 {
		testwait.Eventually(t, "some more are handled", func() bool { ids, _ := count(); return ids >= (i+1)*n/6 })
		if i == 1 {
			r.ResetNetwork(true) // what there was is cut
			continue
		}
		next := startRetryBus(t, r, onFailed, sub)
		harness.Must(t, bus.Stop(context.WithoutCancel(t.Context())))
		bus = next
	}
	testwait.Eventually(t, "all are handled", func() bool { ids, _ := count(); return ids == n })
	// A handled message whose ack was lost in the cut is redelivered, possibly after all
	// others. It is ahead of a message that is published once the cut consumer is gone.
	r.WithChannel(t, func(ch *amqp091.Channel) {
		testwait.Eventually(t, "only the last bus consumes", func() bool {
			q, err := ch.QueueDeclarePassive(r.Queue("third"), true, false, false, false, nil)
			harness.Must(t, err)
			return q.Consumers == 1
		})
	})
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "work", harness.Order{ID: "last"}))
	testwait.Eventually(t, "the last is handled", func() bool { ids, _ := count(); return ids == n+1 })
	ids, runs := count()
	t.Logf("%d messages handled in %d runs", ids, runs)
	if runs > n+100 { // the cut may repeat what was in flight
		t.Errorf("%d runs of %d messages", runs, n)
	}
	harness.Must(t, bus.Stop(context.WithoutCancel(t.Context())))
	r.WithChannel(t, func(ch *amqp091.Channel) {
		for _, end := range []string{"", ".retry", ".dlq"} {
			testwait.Eventually(t, "queue third"+end+" has no message and no consumer after the stop", func() bool {
				q, err := ch.QueueDeclarePassive(r.Queue("third")+end, true, false, false, false, nil)
				harness.Must(t, err)
				return q.Messages == 0 && q.Consumers == 0
			})
		}
	})
}

func wantSame(t *testing.T, j *harness.Journal, want string) {
	t.Helper()
	if got := strings.Join(j.Sorted(), ", "); got != want {
		t.Errorf("%s; want %s", got, want)
	}
}

func TestForeignMessageThroughTheDefaultExchange(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, opts := range map[string][]subscribe.Option{"inbox": nil, "broker retry": {subscribe.BrokerRetry(2, time.Millisecond)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRabbit(t)
			var seen harness.Journal
			attempts := 1 + len(opts)
			startRetryBus(t, r, func(info cap.FailedInfo) { t.Errorf("failed: %s", info.LastError) },
				subscribe.To("#", func(_ context.Context, m *cap.Message) error {
					if seen.Add(m.Topic); seen.Len() < attempts {
						return errors.New("not now")
					}
					return nil
				}, opts...))
			r.WithChannel(t, func(ch *amqp091.Channel) {
				harness.Must(t, ch.PublishWithContext(t.Context(), "", r.Queue("third"), false, false, amqp091.Publishing{Body: []byte("{}")}))
				testwait.Eventually(t, "it is handled", func() bool { return seen.Len() == attempts })
			})
			wantSame(t, &seen, r.Queue("third")+strings.Repeat(", "+r.Queue("third"), attempts-1))
		})
	}
}

// startRetryBus starts a bus that has the group, and ends it at the end of the test at
// the latest.
func startRetryBus(t *testing.T, r *harness.Rabbit, onFailed func(cap.FailedInfo), subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	bus, err := cap.New(cap.Options{
		Storage: harness.OpenSQLite(t, harness.SQLitePath(t)), Transport: r.Transport, Version: r.Version,
		Registry: &subscribe.Registry{}, Subscriptions: subs, DefaultGroupName: "third",
		Logger: slog.New(slog.DiscardHandler), PollInterval: 100 * time.Millisecond, Concurrency: 4,
		FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) { onFailed(info) },
	})
	harness.Must(t, err)
	harness.Must(t, testenv.Started(t.Context(), bus))
	t.Cleanup(func() { harness.Stop(t, bus) })
	return bus
}

// TestDotNetCAPPeerGetsItsReply: a service on .NET CAP has published with a callback.
func TestDotNetCAPPeerGetsItsReply(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	store := harness.OpenSQLite(t, harness.SQLitePath(t))
	harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(
		subscribe.Reply("place.order", func(_ context.Context, o harness.Order) (harness.Order, error) {
			return harness.Order{ID: o.ID + " placed"}, nil
		}, subscribe.Group("handled"))))
	for to, n := range map[any]int{"place.order.status": 1, nil: 0} {
		requestAsCAP(t, r, "place.order", amqp091.Table{transport.HeaderReplyTo: to, transport.HeaderID: fmt.Sprint(to)}, func(got []amqp091.Delivery) bool {
			for _, d := range got {
				h := d.Headers
				_, again := h[transport.HeaderReplyTo]
				if string(d.Body) != `{"ID":"7 placed"}` || d.RoutingKey != to || h[transport.HeaderTopic] != to ||
					h[transport.HeaderCorrelationID] != fmt.Sprint(to) || h[transport.HeaderCorrelation] != "1" || h[transport.HeaderType] != "Order" || again {
					t.Errorf("answer %s at %s with %v", d.Body, d.RoutingKey, h)
				}
			}
			return len(got) == n
		})
	}
	testwait.Eventually(t, "both are stored", func() bool { return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received") == 2 })
	harness.WaitIdle(t, store.DB())
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published"); n != 1 {
		t.Errorf("%d answers, want one: the other message wants none", n)
	}
}

// TestAnswersWithoutAnInbox: a message that is redelivered after a lost ack gets only
// one reply.
func TestAnswersWithoutAnInbox(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	r := harness.NewRabbit(t)
	var runs, failed harness.Journal
	store := harness.OpenSQLite(t, harness.SQLitePath(t))
	harness.StartBus(t, store, nil, r.Options, harness.WithSubscriptions(subscribe.Reply("place.order", func(_ context.Context, o harness.Order) (harness.Order, error) {
		runs.Add(o.ID)
		return o, nil
	}, subscribe.Group("third"), subscribe.BrokerRetry(0, 0))), func(o *cap.Options) {
		// Cut the connection between reply and ack, the first two times.
		o.HandleTrace = &subscribe.Trace{Handle: func(ctx context.Context, _ subscribe.Info) (context.Context, func(error)) {
			return ctx, func(err error) {
				if err == nil && runs.Len() <= 2 {
					r.ResetNetwork(true)
				}
			}
		}}
		o.FailedThresholdCallback = func(_ context.Context, info cap.FailedInfo) { failed.Add(info.LastError) }
	})
	requestAsCAP(t, r, "place.order", amqp091.Table{transport.HeaderReplyTo: "place.order.status"}, func(got []amqp091.Delivery) bool {
		for _, d := range got {
			if d.MessageId != got[0].MessageId {
				t.Errorf("answers with ids %s and %s", got[0].MessageId, d.MessageId)
			}
		}
		return len(got) > 0 && runs.Len() >= 3 && inQueues(t, r) == 0
	})
	harness.WaitIdle(t, store.DB())
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published"); n != 1 || failed.Len() != 0 {
		t.Errorf("%d replies, failed permanently: %v", n, failed.Sorted())
	}
}

// inQueues is how many messages wait for the group without an inbox.
func inQueues(t *testing.T, r *harness.Rabbit) (n int) {
	t.Helper()
	r.WithChannel(t, func(ch *amqp091.Channel) {
		for _, end := range []string{"", ".retry", ".dlq"} {
			q, err := ch.QueueDeclarePassive(r.Queue("third")+end, true, false, false, false, nil)
			harness.Must(t, err)
			n += q.Messages
		}
	})
	return n
}

// requestAsCAP sends a request as .NET CAP does, and collects replies until enough
// returns true.
func requestAsCAP(t *testing.T, r *harness.Rabbit, topic string, headers amqp091.Table, enough func(answers []amqp091.Delivery) bool) {
	t.Helper()
	r.WithChannel(t, func(ch *amqp091.Channel) {
		q, err := ch.QueueDeclare("", false, true, true, false, nil)
		harness.Must(t, err)
		harness.Must(t, ch.QueueBind(q.Name, "place.order.*", r.Exchange, false, nil))
		h := amqp091.Table{
			transport.HeaderID: "1234567890123456789", transport.HeaderTopic: topic, transport.HeaderType: "Object",
			transport.HeaderCorrelationID: "1234567890123456789", transport.HeaderCorrelation: "0", transport.HeaderSentTime: "01/02/2026 03:04:05",
		}
		maps.Copy(h, headers)
		r.Put(t, ch, topic, amqp091.Publishing{Headers: h, Body: []byte(`{"ID":"7"}`)})
		var got []amqp091.Delivery
		testwait.Eventually(t, "the answer has come", func() bool {
			if d, ok, err := ch.Get(q.Name, true); err == nil && ok {
				got = append(got, d)
			}
			return enough(got)
		})
	})
}
