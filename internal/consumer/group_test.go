package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// gauge measures how many runs are under way at once.
type gauge struct {
	mu        sync.Mutex
	now, peak int
}

func (g *gauge) handler(context.Context, string) error {
	g.mu.Lock()
	g.now++
	g.peak = max(g.peak, g.now)
	g.mu.Unlock()
	testrig.Pause(time.Second)
	g.mu.Lock()
	g.now--
	g.mu.Unlock()
	return nil
}

func sendMany(t *testing.T, r *testrig.Rig, topic string, n int) {
	t.Helper()
	msgs := make([]*transport.Message, n)
	for i := range msgs {
		msgs[i] = &transport.Message{ID: fmt.Sprint(topic, i), Topic: topic, Body: []byte(fmt.Sprintf(`"%d"`, i))}
	}
	for _, err := range r.Queue.Send(t.Context(), msgs) {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Case C120: the workers are those of the group, whatever the number of topics
// and receivers, and they are all used.
func TestConcurrencyIsThatOfTheGroup(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 5} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var one, two gauge
				r := testrig.Running(t, func(c *testrig.Config) { c.Concurrency, c.Receivers = n, 4 },
					subscribe.To("a", one.handler, subscribe.Group("one")),
					subscribe.To("b", one.handler, subscribe.Group("one")),
					subscribe.To("c", one.handler, subscribe.Group("one")),
					subscribe.To("a", two.handler, subscribe.Group("two")))
				for _, topic := range []string{"a", "b", "c"} {
					sendMany(t, r, topic, 30)
				}
				testrig.Elapse(5 * time.Minute)
				if one.peak != n || two.peak != n {
					t.Errorf("at most %d and %d at once, want %d in each group", one.peak, two.peak, n)
				}
			})
		})
	}
}

func TestConcurrencyOfASubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var single, free, many gauge
		r := testrig.Running(t, func(c *testrig.Config) { c.Concurrency = 4 },
			subscribe.To("single", single.handler, subscribe.Concurrency(1)),
			subscribe.To("free", free.handler, subscribe.Group("free")),
			subscribe.To("many", many.handler, subscribe.Group("other"), subscribe.Concurrency(9)))
		for _, topic := range []string{"single", "free", "many"} {
			sendMany(t, r, topic, 60)
		}
		testrig.Elapse(5 * time.Minute)
		if single.peak != 1 || free.peak != 4 || many.peak != 9 {
			t.Errorf("at most %d, %d and %d at once, want 1, 4 and 9", single.peak, free.peak, many.peak)
		}
	})
}

func TestEveryGroupGetsItsCopyAndInstancesOfAGroupCompete(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var a, b testrig.Tally
		subs := []subscribe.Subscription{
			subscribe.To("t", a.Handler(""), subscribe.Group("a")),
			subscribe.To("t", b.Handler(""), subscribe.Group("b")),
		}
		r := testrig.Running(t, nil, subs...)
		testrig.New(t, testrig.Shared{Store: r.Store, Queue: r.Queue}, nil, subs...).Start() // a second instance of both
		synctest.Wait()
		sendMany(t, r, "t", 200)
		testrig.Elapse(time.Minute)
		for i := range 200 {
			if body := fmt.Sprint(i); a.Of(body) != 1 || b.Of(body) != 1 {
				t.Fatalf("message %d handled %d and %d times, want once by each group", i, a.Of(body), b.Of(body))
			}
		}
	})
}

func TestAFailureOfOneSubscriptionDoesNotRunAnotherAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		good, bad := 0, 0
		r := testrig.Running(t, nil,
			subscribe.To("order.#", func(context.Context, string) error { good++; return nil }),
			subscribe.To("order.placed", func(context.Context, string) error {
				if bad++; bad < 6 {
					return errors.New("no")
				}
				return nil
			}),
			subscribe.To("order.cancelled", func(context.Context, string) error { t.Error("another topic"); return nil }))
		r.Send("order.placed", "1", `"m"`)
		testrig.Elapse(10 * time.Minute)
		if good != 1 || bad != 6 {
			t.Errorf("%d and %d runs, want 1 and 6", good, bad)
		}
		for _, rec := range r.Records() {
			want := map[string]int{"order.#": 0, "order.placed": 5}[rec.Subscriber]
			if rec.Status != storage.Succeeded || rec.Retries != want || rec.MessageID != "1" {
				t.Errorf("row of %s: %v, %d failed attempts, message %s", rec.Subscriber, rec.Status, rec.Retries, rec.MessageID)
			}
		}
	})
}

func TestOverlappingWildcardsEachHandleTheMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		var subs []subscribe.Subscription
		for _, pattern := range []string{"#", "order.#", "order.*", "*.placed", "order.placed", "order.placed.#", "*", "order"} {
			subs = append(subs, subscribe.To(pattern, seen.Handler(pattern+" ")))
		}
		r := testrig.Running(t, nil, subs...)
		r.Send("order.placed", "1", `"x"`)
		r.Send("order", "2", `"y"`)
		r.Send("order.placed_at-night", "3", `"z"`)
		testrig.Elapse(time.Second)
		want := map[string]bool{
			"# x": true, "order.# x": true, "order.* x": true, "*.placed x": true, "order.placed x": true, "order.placed.# x": true,
			"# y": true, "order.# y": true, "* y": true, "order y": true,
			"# z": true, "order.# z": true, "order.* z": true,
		}
		for what := range want {
			if n := seen.Of(what); n != 1 {
				t.Errorf("%s: handled %d times, want once", what, n)
			}
		}
		if seen.Kinds() != len(want) {
			t.Errorf("%d kinds of runs, want %d", seen.Kinds(), len(want))
		}
	})
}

func TestPrefixesAndVersionNameTheQueue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		r := testrig.Running(t, func(c *testrig.Config) { c.GroupPrefix, c.TopicPrefix, c.Version = "gp", "tp", "v7" },
			subscribe.To("t", seen.Handler("")))
		src := r.Consumer.Sources()
		if len(src) != 1 || src[0].Group != "gp.test.v7" || len(src[0].Topics) != 1 || src[0].Topics[0] != "tp.t" {
			t.Fatalf("sources %+v", src)
		}
		r.Send("tp.t", "1", `"m"`)
		testrig.Elapse(time.Second)
		if rec := r.Record(); seen.Of("m") != 1 || rec.Group != "gp.test" || rec.Subscriber != "t" || rec.Version != "v7" {
			t.Errorf("row: group %s, subscriber %s, version %s", rec.Group, rec.Subscriber, rec.Version)
		}
	})
}

func TestWhatCannotBeServedIsRefusedAllAtOnce(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, testrig.Shared{}, nil)
	cfg := r.Config
	cfg.DefaultGroup, cfg.Version = "", "v1"
	cfg.Subscriptions = []subscribe.Subscription{
		subscribe.To("no.group", testrig.Nothing),
		{},
		subscribe.To("a", testrig.Nothing, subscribe.Group(strings.Repeat("g", 253))),
		subscribe.To("b", testrig.Nothing, subscribe.Group("g")),
		subscribe.To("b", testrig.Nothing, subscribe.Group("g")),
	}
	_, err := testrig.Build(cfg)
	if err == nil {
		t.Fatal("no error")
	}
	for _, text := range []string{"no.group", "has no group", "subscribe.Group", "has 256 bytes", "is already registered", "group_test.go:"} {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%v does not say %q", err, text)
		}
	}
	cfg.TopicPrefix, cfg.DefaultGroup = strings.Repeat("p", 250), "d"
	cfg.Subscriptions = []subscribe.Subscription{subscribe.To("topic", testrig.Nothing)}
	if _, err := testrig.Build(cfg); err == nil || !strings.Contains(err.Error(), "topic has 256 bytes") {
		t.Errorf("a topic that is too long with its prefix: %v", err)
	}
}
