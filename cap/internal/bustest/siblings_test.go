package bustest

import (
	"cmp"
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
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// publisher is another service, with its own outbox.
type publisher struct {
	s     *service
	bus   *cap.Bus
	store *memstore.Store
}

func (s *service) otherService(name string) publisher {
	p := publisher{s: s, store: memstore.New(memstore.Config{})}
	p.bus = s.start(func(o *cap.Options) {
		o.Storage = p.store
		o.DefaultGroupName = name
	})
	return p
}

// send publishes messages with a key. Each text begins with its topic.
func (p publisher) send(key string, texts ...string) {
	p.s.Helper()
	for _, text := range texts {
		topic, _, _ := strings.Cut(text, " ")
		p.s.must(p.bus.Publish(p.s.as("acme"), cap.NoTx, topic, text, cap.WithKey(key)))
	}
	p.s.must(p.bus.Flush(p.s.Context()))
}

// until returns a handler that snoozes the messages with a text until the result is set.
func (j *journal) until(text string) (func(context.Context, string) error, *atomic.Bool) {
	ready := new(atomic.Bool)
	return func(ctx context.Context, got string) error {
		if got == text && !ready.Load() {
			return subscribe.Snooze(10 * time.Second)
		}
		return j.handle(ctx, got)
	}, ready
}

func (j *journal) taking(d time.Duration) func(context.Context, string) error {
	return func(ctx context.Context, text string) error {
		time.Sleep(d)
		return j.handle(ctx, text)
	}
}

func rarePolls(o *cap.Options) {
	o.PollInterval = time.Hour
	o.FallbackWindow = 10 * time.Hour
}

func TestEachKeyKeepsItsOrderAcrossSiblings(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]subscribe.Option{
		"default options": nil,
		"own workers":     {subscribe.OwnWorkers(), subscribe.Concurrency(2)},
		"key runs":        {subscribe.SharedTx(8)},
		"tenants' turns":  {subscribe.TenantConcurrency(2)},
		"limits":          {subscribe.RateLimit(20, time.Second), subscribe.CircuitBreaker(subscribe.BreakerConfig{})},
	} {
		for _, instances := range []int{1, 3} {
			t.Run(fmt.Sprintf("%s on %d instances", name, instances), func(t *testing.T) {
				t.Parallel()
				inService(t, func(s *service) {
					var j journal
					for range instances {
						s.start(nil, subscribe.To("a", j.taking(300*time.Millisecond), options...),
							subscribe.To("b", j.taking(20*time.Millisecond), options...), subscribe.To("c.*", j.handle))
					}
					shop := s.otherService("shop")
					topics := []string{"a", "a", "b", "c.x", "a", "b", "b", "c.y"}
					want := map[string][]string{}
					for n := range 120 {
						key := fmt.Sprint("k", n%5)
						text := fmt.Sprint(topics[n%len(topics)], " ", n, " ", key)
						want[key] = append(want[key], text)
						shop.send(key, text)
					}
					pass(2 * time.Minute)
					calls := j.take()
					for key, texts := range want {
						got := slices.DeleteFunc(slices.Clone(calls), func(text string) bool { return !strings.HasSuffix(text, key) })
						if !slices.Equal(got, texts) {
							s.Errorf("got the calls %q, want %q", got, texts)
						}
					}
				})
			})
		}
	}
}

func TestRowStartsAsSoonAsItsSiblingHasFinished(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, mailed journal
		bus := s.start(rarePolls, subscribe.To("placed", j.taking(time.Minute)),
			subscribe.To("cancelled", j.handle, subscribe.Name("refund")), subscribe.To("cancelled", mailed.handle, subscribe.Name("mail")))
		shop := s.otherService("shop")
		shop.send("k", "placed 1")
		pass(time.Second)
		shop.send("k", "cancelled 2", "placed 3", "cancelled 4")
		pass(time.Minute)
		s.wantCalls(&j, "placed 1", "cancelled 2")
		s.wantCalls(&mailed, "cancelled 2")
		pass(time.Minute)
		s.wantCalls(&j, "placed 3", "cancelled 4")
		s.wantCalls(&mailed, "cancelled 4")
		if notes := bus.Health(s.Context()).Notes; len(notes) > 0 {
			s.Errorf("the notes are %q", notes)
		}
	})
}

func TestKeyBehindASiblingCausesNoCallOfTheStorage(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var calls atomic.Int64
		hooks := faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if slices.Contains([]string{"Heads", "KeyHeads", "Due", "Settle", "TakeOver"}, c.Method) {
				calls.Add(1)
			}
			return nil
		}}
		s.start(func(o *cap.Options) {
			rarePolls(o)
			o.Storage = faultstore.Wrap(s.store, hooks)
		}, subscribe.To("placed", func(context.Context, string) error { return subscribe.Snooze(10 * time.Minute) }), subscribe.To("cancelled", j.handle))
		s.otherService("shop").send("k", "placed", "cancelled")
		pass(10 * time.Second)
		calls.Store(0)
		pass(5 * time.Minute)
		s.wantCalls(&j)
		if n := calls.Load(); n > 0 {
			s.Errorf("the blocked key has caused %d calls", n)
		}
	})
}

// The second row of "mail" waits for "cancelled", which waits for "charge". "mail" is no sibling of "charge".
func TestBlockedSiblingsDoNotPassAKeyBackAndForth(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, mailed journal
		var snoozed atomic.Bool
		var calls atomic.Int64
		hooks := faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "KeyHeads" {
				calls.Add(1)
				time.Sleep(10 * time.Millisecond) // otherwise a loop would stop the clock
			}
			return nil
		}}
		charge := func(ctx context.Context, text string) error {
			if !snoozed.Swap(true) {
				return subscribe.Snooze(10 * time.Minute)
			}
			return j.handle(ctx, text)
		}
		s.start(func(o *cap.Options) {
			rarePolls(o)
			o.Storage = faultstore.Wrap(s.store, hooks)
		}, subscribe.To("placed", charge, subscribe.Name("charge")), subscribe.To("placed", mailed.handle, subscribe.Name("mail")), subscribe.To("cancelled", j.handle))
		s.otherService("shop").send("k", "placed 1", "cancelled 2", "placed 3")
		pass(10 * time.Second)
		calls.Store(0)
		pass(5 * time.Minute)
		if n := calls.Load(); n > 0 {
			s.Errorf("the blocked key has caused %d calls", n)
		}
		pass(5 * time.Minute)
		s.wantCalls(&j, "placed 1", "cancelled 2", "placed 3")
		s.wantCalls(&mailed, "placed 1", "placed 3")
	})
}

func TestSiblingThatWaitsDelaysOnlyItsKey(t *testing.T) {
	t.Parallel()
	placed := operator.SubscriptionID{Group: "test", Subscriber: "placed"}
	for _, how := range []string{"retries", "snoozes", "is paused", "has an open breaker", "fails permanently"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				var repaired atomic.Bool
				charge := func(ctx context.Context, text string) error {
					switch {
					case how == "fails permanently" && repaired.Load():
						return subscribe.Reject(errors.New("no"))
					case repaired.Load() || how == "is paused":
						return j.handle(ctx, text)
					case how == "snoozes":
						return subscribe.Snooze(time.Minute)
					}
					return errors.New("not now")
				}
				var options []subscribe.Option
				if how == "has an open breaker" {
					options = append(options, subscribe.CircuitBreaker(subscribe.BreakerConfig{}))
				}
				s.start(quiet, subscribe.To("placed", charge, options...), subscribe.To("cancelled", j.handle))
				if how == "is paused" {
					_, err := s.operator.PauseSubscription(s.Context(), placed, operator.PauseOptions{})
					s.must(err)
					pass(10 * time.Second)
				}
				shop := s.otherService("shop")
				shop.send("k", "placed 1", "cancelled 1")
				shop.send("other", "cancelled 2")
				pass(3 * time.Minute)
				s.wantCalls(&j, "cancelled 2")

				repaired.Store(true)
				_, err := s.operator.ResumeSubscription(s.Context(), placed)
				s.must(err)
				pass(10 * time.Minute)
				if how == "fails permanently" {
					s.wantCalls(&j, "cancelled 1")
				} else {
					s.wantCalls(&j, "placed 1", "cancelled 1")
				}
			})
		})
	}
}

// withTraits changes what a transport says of itself.
type withTraits struct {
	transport.Transport

	change func(*transport.Traits)
}

func (w withTraits) Unwrap() transport.Transport { return w.Transport }

func (w withTraits) Traits() transport.Traits {
	traits := w.Transport.Traits()
	w.change(&traits)
	return traits
}

// In each program, "second" must run although "first" is unfinished.
func TestProgramsWithoutSiblingsKeepFlowing(t *testing.T) {
	t.Parallel()
	type program struct {
		first, second []subscribe.Option
		firstTopic    string
		traits        func(*transport.Traits)
		send          func(*service)
	}
	with := func(options ...subscribe.Option) []subscribe.Option { return options }
	for name, p := range map[string]program{
		"two publishers": {send: func(s *service) {
			s.otherService("payments").send("k", "first")
			s.otherService("shop").send("k", "second")
		}},
		"foreign messages":        {send: func(s *service) { s.deliver("k", "first", "second") }},
		"an audit of all topics":  {firstTopic: "#"},
		"another group":           {first: with(subscribe.Group("other"))},
		"the first is Unordered":  {first: with(subscribe.Unordered())},
		"the second is Unordered": {second: with(subscribe.Unordered())},
		"the first is Ordered":    {first: with(subscribe.Ordered())},
		"the second is Ordered":   {second: with(subscribe.Ordered())},
		"OrderedWith":             {first: with(subscribe.OrderedWith("x"))},
		"Sequential":              {first: with(subscribe.Sequential("x"))},
		"a broadcast":             {second: with(subscribe.Broadcast(func(context.Context) {}))},
		"an order for each topic": {traits: func(t *transport.Traits) { t.OrderPerTopic = true }},
		"a queue for each topic":  {traits: func(t *transport.Traits) { t.QueuePerTopic = true }},
		"no ordered groups":       {traits: func(t *transport.Traits) { t.SingleActive = false }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				stuck, _ := new(journal).until("first")
				s.start(func(o *cap.Options) {
					quiet(o)
					if p.traits != nil {
						o.Transport = withTraits{s.queue, p.traits}
					}
				}, subscribe.To(cmp.Or(p.firstTopic, "first"), stuck, p.first...), subscribe.To("second", j.handle, p.second...))
				if p.send == nil {
					p.send = func(s *service) { s.otherService("shop").send("k", "first", "second") }
				}
				p.send(s)
				pass(5 * time.Second)
				s.wantCalls(&j, "second")
			})
		})
	}
}

func TestTwoHandlersOfATopicDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		stuck, _ := new(journal).until("placed 1")
		s.start(nil, subscribe.To("placed", stuck, subscribe.Name("mail")), subscribe.To("placed", j.handle, subscribe.Name("charge")))
		s.otherService("shop").send("k", "placed 1", "placed 2")
		pass(time.Second)
		s.wantCalls(&j, "placed 1", "placed 2")
	})
}

func TestSubscriptionThatTheProgramLacksBlocksNobody(t *testing.T) {
	t.Parallel()
	for _, isDropped := range []bool{false, true} {
		inService(t, func(s *service) {
			s.queue = memqueue.New(memqueue.Config{Linger: time.Hour})
			var j journal
			stuck, _ := new(journal).until("first")
			other := s.start(quiet, subscribe.To("first", stuck))
			if isDropped {
				s.must(other.Stop(s.Context()))
			}
			s.start(quiet, subscribe.To("second", j.handle), subscribe.To("third", j.handle))
			s.otherService("shop").send("k", "first", "second", "third")
			pass(5 * time.Second)
			s.wantCalls(&j, "second", "third")
		})
	}
}

// lose makes the next messages of a topic vanish after the broker has confirmed them.
type lose struct {
	transport.Transport

	topics *atomic.Pointer[[]string]
}

func (l lose) Send(ctx context.Context, msgs []*transport.Message) []error {
	if slices.Contains(*l.topics.Load(), msgs[0].Topic) {
		return make([]error, len(msgs))
	}
	return l.Transport.Send(ctx, msgs)
}

func TestLostMessagesThatAnOperatorSendsAgainWaitOnlyForEachOther(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var paid atomic.Bool
		pay := func(ctx context.Context, text string) error {
			paid.Store(true)
			return j.handle(ctx, text)
		}
		ship := func(ctx context.Context, text string) error {
			if !paid.Load() {
				return errors.New("no such order")
			}
			return j.handle(ctx, text)
		}
		s.start(quiet, subscribe.To("placed", j.taking(time.Second)), subscribe.To("paid", pay), subscribe.To("shipped", ship))
		shop := publisher{s: s, store: memstore.New(memstore.Config{})}
		var lost atomic.Pointer[[]string]
		lost.Store(&[]string{"placed", "paid"})
		shop.bus = s.start(func(o *cap.Options) {
			o.Storage = shop.store
			o.Transport = lose{s.queue, &lost}
		})
		shop.send("k", "placed", "paid", "shipped")
		pass(time.Minute)
		s.wantCalls(&j)

		lost.Store(&[]string{})
		op, err := operator.New(shop.store, operator.Config{})
		s.must(err)
		_, err = op.Replay(s.Context(), operator.Filter{Box: operator.Published}, operator.Bulk{ConfirmReplay: true})
		s.must(err)
		pass(3 * time.Minute)
		s.wantCalls(&j, "placed", "paid", "shipped")
	})
}

func TestDeletingOrderedWithKeepsTheOrderAcrossTheHandlers(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		m := &move{service: s}
		release := func(options ...subscribe.Option) *cap.Bus {
			return s.start(m.slowMoves, subscribe.To("a", m.handled.taking(time.Second), options...), subscribe.To("b", m.handled.handle, options...),
				subscribe.To("c", m.handled.handle))
		}
		old := release(subscribe.OrderedWith("x"))
		var texts []string
		for n := range 30 {
			texts = append(texts, fmt.Sprint("a ", n), fmt.Sprint("b ", n))
		}
		shop := s.otherService("shop")
		shop.send("k", texts...)
		release()
		s.must(old.Stop(s.Context()))
		pass(6 * time.Second) // the handlers are in their new subscriptions
		shop.send("k", "c", "b last")
		pass(3 * time.Minute)
		s.wantCalls(&m.handled, append(texts, "c", "b last")...)
		s.wantNoFailedRow()
	})
}

func TestBacklogBehindASlowSiblingDoesNotStopTheGroup(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"is paused", "is rate-limited", "drains a backlog"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j, unrelated journal
				placed := subscribe.To("placed", j.handle)
				switch how {
				case "is rate-limited":
					placed = subscribe.To("placed", j.handle, subscribe.RateLimit(1, time.Hour))
				case "drains a backlog":
					placed = subscribe.To("placed", j.taking(5*time.Minute), subscribe.OwnWorkers(), subscribe.Concurrency(1))
				}
				s.start(func(o *cap.Options) {
					quiet(o)
					o.MaxInboxBacklog = 20
					o.MaxOrderedBacklog = 20
				}, placed, subscribe.To("changed", j.handle), subscribe.To("other", unrelated.handle, subscribe.Unordered()))
				if how == "is paused" {
					_, err := s.operator.PauseSubscription(s.Context(), operator.SubscriptionID{Group: "test", Subscriber: "placed"}, operator.PauseOptions{})
					s.must(err)
					pass(10 * time.Second)
				}
				shop := s.otherService("shop")
				shop.send("first", "placed 0")
				pass(time.Second)
				shop.send("k", append([]string{"placed 1"}, numbered("changed", 0, 100)...)...)
				shop.send("unrelated", "other")
				pass(5 * time.Second)
				s.wantCalls(&unrelated, "other")
				pass(11 * time.Minute) // the slow handler returns
			})
		})
	}
}

// The rows of "charge" wait for "cancelled", which waits for "mail". "charge" is no sibling of "mail".
func TestBacklogBehindAPausedSiblingOfASiblingDoesNotStopTheGroup(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, unrelated journal
		s.start(func(o *cap.Options) {
			quiet(o)
			o.MaxInboxBacklog = 20
			o.MaxOrderedBacklog = 20
		}, subscribe.To("placed", j.handle, subscribe.Name("mail")), subscribe.To("placed", j.handle, subscribe.Name("charge")),
			subscribe.To("cancelled", j.handle), subscribe.To("other", unrelated.handle, subscribe.Unordered()))
		_, err := s.operator.PauseSubscription(s.Context(), operator.SubscriptionID{Group: "test", Subscriber: "mail"}, operator.PauseOptions{})
		s.must(err)
		pass(10 * time.Second)
		shop := s.otherService("shop")
		shop.send("k", append([]string{"placed first", "cancelled"}, numbered("placed", 0, 100)...)...)
		shop.send("unrelated", "other")
		pass(5 * time.Second)
		s.wantCalls(&unrelated, "other")
		s.wantCalls(&j, "placed first")
	})
}
