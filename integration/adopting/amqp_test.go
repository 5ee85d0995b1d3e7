package adopting

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestKitchenBetweenPlainClients(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	kitchen, counter := r.declare("kitchen"), r.declare("counter")
	db, store := openDB(t, "pgx")
	tr := closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs,
		Queues: map[string]string{"g.v1": kitchen},
		Routes: map[string]rabbitmq.Route{
			"order.placed": {Exchange: kitchen, Key: "key", Type: "order-placed"},
			"order.cooked": {Exchange: counter, Key: "key", Type: "order-cooked", ContentType: "application/json"},
		},
	}))
	var bus *cap.Bus
	cook := func(ctx context.Context, tx *sql.Tx, order string) error {
		if _, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ($1)", order); err != nil {
			return err
		}
		return bus.Publish(ctx, tx, "order.cooked", order)
	}
	bus = harness.NewBus(t, store, tr, harness.WithSubscriptions(harness.Subscribe("order.placed", gormstore.SQLHandle(cook))))
	for i, order := range numbers(0, 10) {
		if i == 5 {
			harness.Start(t, bus)
		}
		r.put(kitchen, "key", "order-placed", order)
	}
	var cooked []string
	for range 10 {
		if d := r.get(counter); d.Type == "order-cooked" && d.ContentType == "application/json" {
			cooked = append(cooked, unquoted(d.Body))
		}
	}
	harness.SameElements(t, cooked, numbers(0, 10))
	harness.SameElements(t, effects(t, db), numbers(0, 10))

	r.put(kitchen, "key", "unknown", "kept")
	harness.WantNote(t, bus, "have no subscription")

	harness.Stop(t, bus)
	r.declare("kitchen") // the old release returns
	r.put(kitchen, "key", "order-placed", "back")
	testwait.Eventually(t, "the old release receives", func() bool { return unquoted(r.get(kitchen).Body) == "back" })
}

// The first attempt fails, so each message also comes as a copy that has lost its route.
func TestRoutesSortMessagesWhoeverSendsThem(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	orders := r.declare("orders")
	r.name("orders.retry")
	r.name("orders.dlq")
	var subs []subscribe.Subscription
	for _, topic := range []string{"placed", "paid.*", "other", "straight"} {
		subs = append(subs, harness.Subscribe(topic, func(_ context.Context, text string) error {
			if j.Add(topic + " " + text); j.Count(topic+" "+text) == 1 {
				return errors.New("not yet")
			}
			return nil
		}, subscribe.BrokerRetry(3, time.Millisecond)))
	}
	payments := r.name("payments")
	harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Exchange: r.name("own"), Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": orders},
		Routes: map[string]rabbitmq.Route{
			"placed": {Exchange: orders, Key: "key", Type: "Placed"}, "other": {Exchange: orders, Key: "key"},
			"paid.cash": {Exchange: payments, Key: "#", ExchangeType: "fanout"}, "straight": {Key: orders},
		},
	})), subs...))
	r.put(orders, "key", "Placed", "1")
	r.put(orders, "key", "Else", "2")
	r.put(payments, "any.key", "", "3")
	r.put("", orders, "", "4")
	r.put(payments, "", "", "5")
	moved := harness.Start(t, harness.MemoryBus(t, closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, SendProperties: true,
		Routes: map[string]rabbitmq.Route{"its.name": {Exchange: orders, Key: "key", Type: "Placed"}, "other": {Exchange: orders, Key: "key"}},
	}))))
	harness.Must(t, moved.Publish(t.Context(), cap.NoTx, "its.name", "6"))
	harness.Must(t, moved.Publish(t.Context(), cap.NoTx, "other", "7", cap.WithHeader(rabbitmq.HeaderType, "Placed")))
	j.Wait(t, 14)
	harness.SameElements(t, j.Entries(), slices.Repeat([]string{"placed 1", "other 2", "paid.* 3", "straight 4", "paid.* 5", "placed 6", "placed 7"}, 2))
}

func TestPropertiesAreSentOnRequest(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	queue := r.declare("q")
	for send, want := range map[bool]string{true: "abcd", false: ""} {
		tr := closing(t, rabbitmq.New(rabbitmq.Config{
			URL: r.url, SendProperties: send, Routes: map[string]rabbitmq.Route{"t": {Key: queue}, "misspelled": {Exchange: r.name("missing")}},
		}))
		m := harness.Message("t", "")
		m.Headers = map[string]string{rabbitmq.HeaderType: "a", rabbitmq.HeaderCorrelationID: "b", rabbitmq.HeaderReplyTo: "c", rabbitmq.HeaderContentEncoding: "d"}
		if errs := tr.Send(t.Context(), []*transport.Message{harness.Message("misspelled", ""), m}); !errors.Is(errs[0], transport.ErrUnroutable) || errs[1] != nil {
			t.Fatalf("Send returned %v", errs)
		}
		d, risks := r.get(queue), tr.Audit(t.Context()).Risks
		if got := d.Type + d.CorrelationId + d.ReplyTo + d.ContentEncoding; got != want || harness.Mentions(risks, "SendProperties") == send {
			t.Errorf("with SendProperties %t, the properties are %q and the risks %q", send, got, risks)
		}
	}
}

func TestRefusedDeclarationIsNoMissingSubscriber(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	exchange, queue := r.name("orders"), r.declare("q")
	harness.Must(t, r.ExchangeDeclare(exchange, "direct", true, false, false, false, amqp091.Table{"alternate-exchange": r.name("rest")}))
	harness.Must(t, r.QueueBind(queue, "key", exchange, false, nil))
	store, log := memstore.New(memstore.Config{}), new(harness.LogBuffer)
	start := func(kind string) *cap.Bus {
		tr := rabbitmq.New(rabbitmq.Config{URL: r.url, Routes: map[string]rabbitmq.Route{"t": {Exchange: exchange, Key: "key", ExchangeType: kind}}})
		return harness.StartBus(t, store, closing(t, tr), harness.WithLog(log, slog.LevelWarn), func(o *cap.Options) { o.OptionalTopics = []string{"t"} })
	}
	bus := start("direct")
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "kept"))
	testwait.Eventually(t, "the log has the remedy", func() bool { return strings.Contains(log.String(), "Route.ExchangeType") })
	harness.Stop(t, bus)
	start("")
	if got := unquoted(r.get(queue).Body); got != "kept" {
		t.Errorf("the queue got %q", got)
	}
}

func TestRefusedStartLeavesNoQueue(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	direct, own := r.declare("direct"), r.name("own")
	for text, cfg := range map[string]rabbitmq.Config{
		"exists with different settings":    {Exchange: direct},
		"check its name in Config.Routes":   {Exchange: own, Routes: map[string]rabbitmq.Route{"b": {Exchange: r.name("missing")}}},
		"is not in Config.Queues":           {Exchange: own, Queues: map[string]string{r.name("first.v1"): "", "second": direct}},
		"name that queue in Config.Queues":  {Exchange: own, Routes: map[string]rabbitmq.Route{"b": {Key: direct}}},
		"the same exchange and routing key": {Exchange: own, Routes: map[string]rabbitmq.Route{"b": {Exchange: direct}, "c": {Exchange: direct}}},
	} {
		cfg.URL = r.url
		first, second := subscribe.Group(r.prefix+"first"), subscribe.Group(r.prefix+"second")
		wantRefusal(t, harness.MemoryBus(t, closing(t, rabbitmq.New(cfg)),
			subscribe.To("a", j.Handle, first), subscribe.To("b", j.Handle, second), subscribe.To("c", j.Handle, second)), text)
		if r.hasQueue(r.name("first.v1")) || r.hasQueue(r.name("second.v1")) {
			t.Fatalf("a queue is left after %q", text)
		}
	}
}

func TestUnbindKeepsTheBindingOfAnotherTopic(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	name := r.declare("q")
	tr := closing(t, rabbitmq.New(rabbitmq.Config{URL: r.url, Queues: map[string]string{"g.v1": name}, Routes: map[string]rabbitmq.Route{
		"a": {Exchange: name, Key: "key", Type: "A"}, "b": {Exchange: name, Key: "key", Type: "B"},
	}}))
	send := func() error { return tr.Send(t.Context(), []*transport.Message{harness.Message("b", "")})[0] }
	if tr.Unbind(t.Context(), "g.v1", "a") == nil || send() != nil {
		t.Error("unbinding one of the topics was not refused")
	}
	if tr.Unbind(t.Context(), "g.v1", "a", "b") != nil || !errors.Is(send(), transport.ErrUnroutable) {
		t.Error("unbinding both topics had no effect")
	}
}

func TestStartWithAnotherDestinationLeavesNoQueue(t *testing.T) {
	t.Parallel()
	r, store := newRabbit(t), harness.NewStore(t, "sqlite")
	open := func(exchange string) transport.Transport {
		return closing(t, rabbitmq.New(rabbitmq.Config{URL: r.url, Exchange: r.name(exchange)}))
	}
	harness.StartBus(t, store, open("first"), func(o *cap.Options) { o.FallbackWindow = time.Hour })
	sub := subscribe.To("t", new(harness.Journal).Handle, subscribe.Group(r.prefix))
	wantRefusal(t, harness.NewBus(t, store, open("second"), harness.WithSubscriptions(sub)), storage.ErrDestination.Error())
	if r.hasQueue(r.name(".v1")) {
		t.Error("a queue is left")
	}
}

func TestRouteKeepsTheFilterOfAHeadersExchange(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	queue, exchange := r.declare("q"), r.name("headers")
	harness.Must(t, r.ExchangeDeclare(exchange, "headers", true, false, false, false, nil))
	harness.Must(t, r.QueueBind(queue, "", exchange, false, amqp091.Table{"region": "eu"}))
	tr := closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": queue},
		Routes: map[string]rabbitmq.Route{"t": {Exchange: exchange, Key: "#", NoBind: true}},
	}))
	bus := harness.Start(t, harness.MemoryBus(t, tr, harness.Subscribe("t", j.Handle)))
	if err := tr.Send(t.Context(), []*transport.Message{harness.Message("t", "no region")})[0]; !errors.Is(err, transport.ErrUnroutable) {
		t.Errorf("for a message that the filter excludes, Send returned %v", err)
	}
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "eu", cap.WithHeader("region", "eu")))
	wantExactly(t, j, "eu")
}

func TestRouteWithAPatternOnlyReceives(t *testing.T) {
	t.Parallel()
	r, j := newRabbit(t), new(harness.Journal)
	exchange := r.name("shop")
	tr := closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.Classic, Queues: map[string]string{"g.v1": r.declare("q")},
		Routes: map[string]rabbitmq.Route{"any": {Exchange: exchange, Key: "pay.#", ExchangeType: "topic"}, "card": {Exchange: exchange, Key: "pay.card"}},
	}))
	harness.Start(t, harness.MemoryBus(t, tr, harness.Subscribe("any", noting(j, "any")), harness.Subscribe("card", noting(j, "card"))))
	r.put(exchange, "pay.cash", "", "1")
	r.put(exchange, "pay.card", "", "2")
	wantExactly(t, j, "any 1", "card 2")
	if err := tr.Send(t.Context(), []*transport.Message{harness.Message("any", "")})[0]; !errors.Is(err, transport.ErrRejected) {
		t.Errorf("Send returned %v, although a queue that is bound to one key misses the message", err)
	}
}

// The old relay dies between publishing a row and deleting it, so that message comes twice.
func TestHandMadeOutboxDrainsBesideTheBus(t *testing.T) {
	t.Parallel()
	r := newRabbit(t)
	orders := r.declare("orders")
	db, store := openDB(t, "pgx")
	_, err := db.ExecContext(t.Context(), "CREATE TABLE outbox AS SELECT n::text AS id FROM generate_series(0, 4) n")
	harness.Must(t, err)
	bus := harness.StartBus(t, store, closing(t, rabbitmq.New(rabbitmq.Config{
		URL: r.url, Queue: rabbitmq.AsIs, Queues: map[string]string{"g.v1": orders}, Routes: map[string]rabbitmq.Route{"t": {Exchange: orders, Key: "key"}},
	})), harness.WithSubscriptions(harness.Subscribe("t", gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, order string) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ($1)", order)
		return err
	}))))
	relay := func(end func(*sql.Tx) error) {
		tx, err := db.BeginTx(t.Context(), nil)
		harness.Must(t, err)
		var id string
		harness.Must(t, tx.QueryRowContext(t.Context(), "DELETE FROM outbox WHERE id = (SELECT min(id) FROM outbox) RETURNING id").Scan(&id))
		harness.Must(t, errors.Join(r.Publish(orders, "key", false, false, amqp091.Publishing{MessageId: id, Body: quoted(id)}), end(tx)))
	}
	relay((*sql.Tx).Rollback)
	for _, order := range numbers(5, 10) {
		tx, err := db.BeginTx(t.Context(), nil)
		harness.Must(t, err)
		harness.Must(t, errors.Join(bus.Publish(t.Context(), tx, "t", order), tx.Commit()))
		relay((*sql.Tx).Commit)
	}
	testwait.Eventually(t, "all orders are handled", func() bool { return len(effects(t, db)) >= 10 })
	harness.WaitIdle(t, store.DB())
	harness.SameElements(t, effects(t, db), numbers(0, 10))
}
