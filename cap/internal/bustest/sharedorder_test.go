package bustest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// deliver sends messages as another service would. Each text is also the id, and begins with the topic.
func (s *service) deliver(key string, texts ...string) {
	s.Helper()
	for _, text := range texts {
		topic, _, _ := strings.Cut(text, " ")
		m := &cap.Message{ID: text, Topic: topic, Body: fmt.Appendf(nil, "%q", text), Headers: map[string]string{}}
		if key != "" {
			m.Headers[transport.HeaderKey] = key
		}
		err := transport.ErrUnavailable // the queue refuses messages while it has no receiver
		for attempt := 0; attempt < 20 && err != nil; attempt++ {
			time.Sleep(time.Duration(attempt) * time.Second)
			err = s.queue.Send(s.Context(), []*cap.Message{m})[0]
		}
		s.must(err)
	}
}

// products returns a slow handler of "created" and a quick one of "deleted".
func (j *journal) products(opts ...subscribe.Option) []subscribe.Subscription {
	slow := func(ctx context.Context, text string) error {
		time.Sleep(time.Second)
		return j.handle(ctx, text)
	}
	return []subscribe.Subscription{subscribe.To("created", slow, opts...), subscribe.To("deleted", j.handle, opts...)}
}

func lifecycles(from, to int) (texts []string) {
	for n := from; n < to; n++ {
		texts = append(texts, fmt.Sprint("created ", n), fmt.Sprint("deleted ", n))
	}
	return texts
}

func TestOrderedWithOrdersEachKeyAcrossHandlers(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.start(nil, j.products(subscribe.OrderedWith("products"), subscribe.Concurrency(2))...)
		s.deliver("a", "created a", "deleted a")
		s.deliver("b", "deleted b")
		pass(time.Minute)
		s.wantCalls(&j, "deleted b", "created a", "deleted a")
	})
}

func TestSequentialNeedsNoKeyAndAddsNone(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		raw := subscribe.To("raw", func(ctx context.Context, m *cap.Message) error {
			return j.handle(ctx, "key="+m.Headers[transport.HeaderKey])
		}, subscribe.Sequential("products"))
		for range 2 {
			s.start(nil, append(j.products(subscribe.Sequential("products")), raw)...)
		}
		s.deliver("", lifecycles(0, 20)...)
		s.deliver("own", "raw 1")
		s.deliver("", "raw 2")
		pass(time.Minute)
		s.wantCalls(&j, append(lifecycles(0, 20), "key=own", "key=")...)
	})
}

func TestHandlersOfAnOrderKeepTheirRetriesAndReplies(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		order := subscribe.Sequential("all")
		fail := func(ctx context.Context, text string) error {
			return errors.Join(j.handle(ctx, text), errors.New("no"))
		}
		bus := s.start(nil, subscribe.To("once", fail, order, subscribe.FailedRetryCount(1)), subscribe.To("twice", fail, order, subscribe.FailedRetryCount(2)),
			subscribe.Reply("ask", echo, order), subscribe.To("answer", j.handle, order))
		s.deliver("", "twice", "once")
		s.ask(bus, "acme", "hello")
		pass(time.Minute)
		s.wantCalls(&j, "twice", "twice", "once", "re: hello")
	})
}

func TestTaggedBatchHandlersShareAnOrder(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		type name string
		subs, err := subscribe.Tagged(struct {
			subscribe.Class `cap:",sequential=products"`

			A subscribe.OnBatch[string] `cap:"a"`
			B subscribe.OnBatch[name]   `cap:"b"`
		}{
			A: func(ctx context.Context, list []string) error { return j.handle(ctx, fmt.Sprint("A", list)) },
			B: func(ctx context.Context, list []name) error { return j.handle(ctx, fmt.Sprint("B", list)) },
		})
		s.must(err)
		s.start(nil, subs...)
		s.deliver("", "a 0")
		pass(time.Millisecond) // the others arrive while it waits for its batch
		s.deliver("", "b 1", "b 2", "a 3", "a 4", "b 5")
		pass(time.Minute)
		s.wantCalls(&j, "A[a 0]", "B[b 1 b 2]", "A[a 3 a 4]", "B[b 5]")
	})
}

func TestNewRefusesConflictsInAnOrder(t *testing.T) {
	t.Parallel()
	var j journal
	order := subscribe.OrderedWith("products")
	for want, second := range map[string]subscribe.Subscription{
		"topics overlap":                      subscribe.To("product.*", j.handle, order),
		"differ in OrderedWith or Sequential": subscribe.To("b", j.handle, subscribe.Sequential("products")),
		"differ in HoldOnFailure, Timeout":    subscribe.To("b", j.handle, order, subscribe.HoldOnFailure(), subscribe.Timeout(time.Second)),
		"differ in Batch or SharedTx":         subscribe.To("b", j.handle, order, subscribe.SharedTx(5)),
		"has the name of subscription":        subscribe.To("products", j.handle),
		"own topic or Name":                   subscribe.To("b", j.handle, subscribe.Sequential("b")),
		"the name is empty":                   subscribe.To("b", j.handle, subscribe.Sequential("")),
		"BrokerRetry":                         subscribe.To("b", j.handle, order, subscribe.BrokerRetry(2, time.Second)),
	} {
		subs := []subscribe.Subscription{subscribe.To("product.created", j.handle, order), second}
		_, err := cap.New(cap.Options{Storage: memstore.New(memstore.Config{}), Registry: &subscribe.Registry{}, Subscriptions: subs})
		for _, err := range []error{err, new(subscribe.Registry).Add(subs...)} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
	}
}

func TestTopicOfAnOrderWaitsForAnInstanceThatHasIt(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		subs := j.products(subscribe.Sequential("products"))
		s.start(nil, subs[0])
		pass(time.Second)
		current := s.start(nil, subs...)
		s.deliver("", lifecycles(0, 5)...)
		pass(3 * time.Minute)
		s.wantCalls(&j, lifecycles(0, 5)...)

		s.must(current.Pause("test"))
		s.deliver("", "deleted 5", "created 6")
		pass(time.Second)
		s.must(current.Stop(s.Context()))
		pass(50 * time.Second) // as in a restart
		s.wantCalls(&j)
		s.start(nil, subs...)
		pass(3 * time.Minute)
		s.wantCalls(&j, "deleted 5", "created 6")
	})
}

// partitioned makes a transport claim that it orders by key and topic.
type partitioned struct{ transport.Transport }

func (p partitioned) Unwrap() transport.Transport { return p.Transport }

func (p partitioned) Traits() transport.Traits {
	traits := p.Transport.Traits()
	traits.Partitioned, traits.OrderPerTopic = true, true
	return traits
}

func onPartitions(o *cap.Options) { o.Transport = partitioned{o.Transport} }

func TestRolloutToASharedOrderRepeatsAndOvertakesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		order  subscribe.Option
		change func(*cap.Options)
	}{
		"by key": {subscribe.OrderedWith("products"), nil}, "sequential": {subscribe.Sequential("products"), nil},
		"partitions": {subscribe.Sequential("products"), onPartitions},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				old := s.start(c.change, j.products(subscribe.Ordered())...)
				backlog := slices.DeleteFunc(lifecycles(0, 30), func(text string) bool { return text[0] == 'd' })
				s.deliver("k", backlog...)
				pass(time.Second)
				s.start(c.change, j.products(c.order)...)
				s.start(c.change, j.products(c.order)...)
				pass(15 * time.Second)
				s.must(old.Stop(s.Context()))
				s.deliver("k", "deleted 29")
				s.deliver("k", backlog...)
				pass(2 * time.Minute)
				s.wantCalls(&j, append(backlog, "deleted 29")...)
			})
		})
	}
}

func TestWarningsOfAnOrderThatDoesNotHold(t *testing.T) {
	t.Parallel()
	var j journal
	const keyless, separate, topics, groups = "only messages without a key", "separate ordered subscriptions", "only within each of its topics", "only within a group"
	order := subscribe.OrderedWith("products")
	for _, c := range []struct {
		want, key string
		change    func(*cap.Options)
		subs      []subscribe.Subscription
	}{
		{keyless, "", nil, j.products(subscribe.Ordered())},
		{keyless, "", nil, j.products(order)},
		{separate, "k", nil, j.products()},
		{"", "k", nil, j.products(subscribe.Ordered())},
		{"", "k", nil, []subscribe.Subscription{j.products(order)[0], j.products(subscribe.Ordered())[1]}},
		{topics, "k", onPartitions, j.products(order)},
		{groups, "k", nil, []subscribe.Subscription{j.products(order)[0], j.products(order, subscribe.Group("other"))[1]}},
		{"", "k", nil, append(j.products(order), subscribe.To("#", j.handle, subscribe.Ordered()))},
		{"", "", nil, j.products(subscribe.Sequential("products"))},
	} {
		inService(t, func(s *service) {
			bus := s.start(c.change, c.subs...)
			s.deliver(c.key, lifecycles(0, 10)...)
			pass(time.Minute)
			notes := fmt.Sprint(bus.Health(s.Context()).Notes)
			for _, warning := range []string{keyless, separate, topics, groups} {
				if strings.Contains(notes, warning) != (warning == c.want) {
					s.Errorf("want only the warning %q, got %s", c.want, notes)
				}
			}
		})
	}
}

func TestBacklogOfAKeyIsTakenOverInFewCalls(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var takeovers atomic.Int64
		count := faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "TakeOver" {
				takeovers.Add(1)
			}
			return nil
		}}
		s.start(func(o *cap.Options) {
			o.Storage, o.Concurrency, o.TenantHeader = faultstore.Wrap(s.store, count), 2, ""
		},
			subscribe.To("#", func(ctx context.Context, text string) error {
				time.Sleep(time.Millisecond)
				return j.handle(ctx, text)
			}, subscribe.Ordered()))
		s.deliver("k", lifecycles(0, 500)...)
		pass(3 * time.Second)
		s.wantCalls(&j, lifecycles(0, 500)...)
		if n := takeovers.Load(); n > 50 {
			s.Errorf("1,000 messages needed %d takeovers", n)
		}
	})
}
