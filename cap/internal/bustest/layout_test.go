package bustest

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/memqueue"
)

const sharedSetting = "logs.Config.Topic"

// separateLogs orders each topic by itself.
type separateLogs struct {
	*memqueue.Queue

	setting string
}

func newSeparateLogs() separateLogs { return separateLogs{testrig.NewQueue(), sharedSetting} }

func (l separateLogs) Traits() transport.Traits {
	traits := l.Queue.Traits()
	traits.OrderPerTopic = true
	traits.SharedTopicSetting = l.setting
	return traits
}

func onTopic(topic string, opts ...subscribe.Option) subscribe.Subscription {
	return subscribe.To(topic, testrig.Discard[string], opts...)
}

func billingOn(tr transport.Transport, subs ...subscribe.Subscription) cap.Options {
	return cap.Options{
		Storage: testrig.NewStore(), Transport: tr, DefaultGroupName: "billing",
		Registry: new(subscribe.Registry), Subscriptions: subs, Logger: slog.New(slog.DiscardHandler),
	}
}

func chargesAndRefunds() []subscribe.Subscription {
	return []subscribe.Subscription{onTopic("order.placed"), onTopic("order.cancelled")}
}

func wantStart(t *testing.T, opts cap.Options) {
	t.Helper()
	bus, err := cap.New(opts)
	testrig.MustDo(t, err)
	testrig.MustDo(t, errors.Join(bus.Start(t.Context()), bus.Stop(t.Context())))
}

func wantLayoutRefused(t *testing.T, err error, names ...string) {
	t.Helper()
	if field, ok := errors.AsType[*cap.FieldError](err); !ok || field.Field != "OrderPerTopic" {
		t.Fatalf("the error is %v", err)
	}
	for _, part := range append(names, "before an earlier one", sharedSetting, "set Options.OrderPerTopic", "without keys", "only foreign producers") {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%q is missing from: %v", part, err)
		}
	}
}

func TestProgramsThatExpectNoOrderAcrossTopicsStartOnSeparateOnes(t *testing.T) {
	t.Parallel()
	id := func(id string) string { return id }
	purchase := saga.Definition[string]{Name: "purchase", Steps: []saga.Step[string]{
		{Name: "charge", Action: saga.Send("charge", id), Compensate: saga.Send("refund", id)},
		{Name: "ship", Action: saga.Send("ship", id)},
	}}
	cache := subscribe.Broadcast(func(context.Context) {})
	for name, subs := range map[string][]subscribe.Subscription{
		"a publisher":               nil,
		"one topic":                 {onTopic("a")},
		"two handlers of one topic": {onTopic("a", subscribe.Name("charge")), onTopic("a", subscribe.Name("mail"))},
		"a group for each topic":    {onTopic("a"), onTopic("b", subscribe.Group("other"))},
		"Ordered":                   {onTopic("a"), onTopic("b", subscribe.Ordered()), onTopic("c.*", subscribe.Ordered())},
		"Unordered":                 {onTopic("a"), onTopic("b", subscribe.Unordered()), onTopic("#", subscribe.Unordered())},
		"OrderedWith":               {onTopic("a", subscribe.OrderedWith("x")), onTopic("b.*", subscribe.OrderedWith("x"))},
		"Sequential":                {onTopic("a", subscribe.Sequential("x")), onTopic("b", subscribe.Sequential("x"))},
		"replies":                   {onTopic("a"), subscribe.Replies("a.done"), subscribe.Replies("b.done")},
		"broadcasts":                {onTopic("a"), onTopic("b", cache), onTopic("c.*", cache)},
		"a saga": {
			onTopic("a"), purchase.Coordinator(), saga.Participant("charge", testrig.Discard[string]),
			saga.Participant("refund", testrig.Discard[string]), saga.Participant("ship", testrig.Discard[string]),
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { wantStart(t, billingOn(newSeparateLogs(), subs...)) })
		})
	}
}

func TestAGivenLayoutNeedsNoChoice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		wantStart(t, billingOn(separateLogs{Queue: testrig.NewQueue()}, append(chargesAndRefunds(), onTopic("user.*"))...))
	})
}

func TestNewRefusesAnOrderThatSeparateTopicsWouldLose(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		subs  []subscribe.Subscription
		named []string
	}{
		"siblings":                    {chargesAndRefunds(), []string{`"order.placed" of group "billing"`, `"order.cancelled"`}},
		"the default group by name":   {[]subscribe.Subscription{onTopic("a"), onTopic("b", subscribe.Group("billing"))}, []string{`"a"`, `"b"`}},
		"siblings in another group":   {[]subscribe.Subscription{onTopic("a"), onTopic("b", subscribe.Group("g")), onTopic("c", subscribe.Group("g"))}, []string{`"b" of group "g"`, `"c"`}},
		"siblings behind an audit":    {append([]subscribe.Subscription{onTopic("#")}, chargesAndRefunds()...), []string{`"order.placed"`, `"order.cancelled"`}},
		"a pattern":                   {[]subscribe.Subscription{onTopic("order.*")}, []string{`"order.*"`}},
		"a pattern beside its topics": {[]subscribe.Subscription{onTopic("order.placed"), onTopic("order.#")}, []string{`"order.#"`}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				opts := billingOn(newSeparateLogs(), c.subs...)
				_, err := cap.New(opts)
				wantLayoutRefused(t, err, c.named...)
				opts.OrderPerTopic = true
				wantStart(t, opts)
			})
		})
	}
}

func TestSeparateTopicsAreRefusedHoweverTheProgramIsWired(t *testing.T) {
	t.Parallel()
	subs := chargesAndRefunds()
	for name, build := range map[string]func(*testing.T) error{
		"partly in the registry": func(t *testing.T) error {
			t.Helper()
			opts := billingOn(newSeparateLogs(), subs[0])
			testrig.MustDo(t, opts.Registry.Add(subs[1]))
			_, err := cap.New(opts)
			return err
		},
		"subscribed after New": func(t *testing.T) error {
			t.Helper()
			opts := billingOn(newSeparateLogs())
			bus, err := cap.New(opts)
			testrig.MustDo(t, errors.Join(err, opts.Registry.Add(subs...)))
			return bus.Start(t.Context())
		},
		"shards": func(*testing.T) error {
			_, err := capshard.New(capshard.Config{
				Options: billingOn(newSeparateLogs(), subs...), Shards: map[string]storage.Storage{"one": testrig.NewStore()},
				ShardOf: func(context.Context, *cap.Message) (string, error) { return "one", nil },
			})
			return err
		},
		"cutover to them": func(*testing.T) error {
			_, err := cap.New(billingOn(cutover.New(cutover.Config{SendTo: testrig.NewQueue(), AlsoReceive: newSeparateLogs()}), subs...))
			return err
		},
		"cutover from them": func(*testing.T) error {
			_, err := cap.New(billingOn(cutover.New(cutover.Config{SendTo: newSeparateLogs(), AlsoReceive: testrig.NewQueue()}), subs...))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantLayoutRefused(t, build(t), `"order.placed"`, `"order.cancelled"`)
		})
	}
}

func TestAPublisherIsNotRefusedForTheSubscriptionsOfARunningBus(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		consumer := billingOn(testrig.NewQueue())
		testrig.MustDo(t, consumer.Registry.Add(chargesAndRefunds()...))
		bus, err := cap.New(consumer)
		testrig.MustDo(t, err)
		testrig.MustDo(t, bus.Start(t.Context()))
		publisher := billingOn(newSeparateLogs())
		publisher.Registry = consumer.Registry
		_, err = cap.New(publisher)
		testrig.MustDo(t, errors.Join(err, bus.Stop(t.Context())))
	})
}

// A given layout shows how separate topics worked before there was a choice.
func TestOrderPerTopicChangesNothingElse(t *testing.T) {
	t.Parallel()
	type observed struct {
		keys            map[string]string
		handled, queues []string
		warned          bool
	}
	observe := func(t *testing.T, option bool, with func(*memqueue.Queue) transport.Transport) (got observed) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			j := testrig.NewJournal()
			slow := func(ctx context.Context, text string) error {
				time.Sleep(time.Minute)
				return j.Handler(ctx, text)
			}
			queue := testrig.NewQueue()
			r := testrig.Running(t, cap.Options{Transport: with(queue), OrderPerTopic: option, DefaultGroupName: "billing"},
				subscribe.To("order.placed", slow), subscribe.To("order.cancelled", j.Handler), onTopic("order.*"))
			for _, topic := range []string{"order.placed", "order.cancelled"} {
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, topic, topic, cap.WithKey("7")))
			}
			testrig.Elapse(2 * time.Minute)
			got = observed{keys: map[string]string{}, handled: j.All(), queues: queue.GroupsOf("order.placed")}
			got.warned = testrig.AnyHas(r.Health(t.Context()).Notes, "orders each topic by itself")
			for _, row := range r.Store.Records(storage.Inbox) {
				got.keys[row.Subscriber+" "+row.Topic] = row.Key
			}
		})
		return got
	}
	plain := func(q *memqueue.Queue) transport.Transport { return q }
	if with, without := observe(t, true, plain), observe(t, false, plain); !reflect.DeepEqual(with, without) || with.handled[0] != "order.placed" {
		t.Errorf("with an order across topics: %+v with the option, and %+v without", with, without)
	}
	chosen := observe(t, true, func(q *memqueue.Queue) transport.Transport { return separateLogs{q, sharedSetting} })
	given := observe(t, false, func(q *memqueue.Queue) transport.Transport { return separateLogs{Queue: q} })
	if !reflect.DeepEqual(chosen, given) || !chosen.warned || len(chosen.keys) != 4 {
		t.Errorf("on separate topics: %+v with the option, and %+v in a given layout", chosen, given)
	}
}
