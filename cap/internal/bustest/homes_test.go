package bustest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func (s *service) definition() *groupdef.Group {
	s.Helper()
	groups, err := groupdef.All(s.Context(), s.store)
	s.must(err)
	return groups[0]
}

func (s *service) wantNoFailedRow() {
	s.Helper()
	for _, rec := range s.store.Records(storage.Inbox) {
		if rec.State() != storage.StateSucceeded {
			s.Errorf("message %s of %q is %s: %s", rec.MessageID, rec.Subscriber, rec.State(), rec.LastError)
		}
	}
}

func numbered(topic string, from, to int) (texts []string) {
	for n := from; n < to; n++ {
		texts = append(texts, fmt.Sprint(topic, " ", n))
	}
	return texts
}

// inBothOrders runs a test of a handler that joins a shared order, and of one that leaves it.
func inBothOrders(t *testing.T, test func(s *service, before, after []subscribe.Option)) {
	t.Helper()
	shared := []subscribe.Option{subscribe.OrderedWith("shared")}
	for name, forms := range map[string][2][]subscribe.Option{"joining": {nil, shared}, "leaving": {shared, nil}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) { test(s, forms[0], forms[1]) })
		})
	}
}

func TestAllJobsFinishBesideACanaryWithItsOwnQueue(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*cap.Options){
		"default options": func(*cap.Options) {},
		"OptionalTopics":  func(o *cap.Options) { o.OptionalTopics = []string{"job", "mail"} },
		"AllowUnroutable": func(o *cap.Options) { o.AllowUnroutable = true },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBothOrders(t, func(s *service, before, after []subscribe.Option) {
				pod := func(o *cap.Options) {
					o.Transport = memqueue.New(memqueue.Config{})
					change(o)
				}
				var jobs, mails journal
				pods := []*cap.Bus{
					s.start(pod, subscribe.To("job", jobs.handle, before...)),
					s.start(pod, subscribe.To("mail", mails.handle)),
					s.start(pod, subscribe.To("job", jobs.handle, after...)),
				}
				for n := range 60 {
					for _, topic := range []string{"job", "mail"} {
						s.must(pods[n%3].Publish(s.as("acme"), cap.NoTx, topic, fmt.Sprint(topic, " ", n), cap.WithKey(topic)))
					}
					pass(200 * time.Millisecond)
				}
				pass(time.Minute)
				s.wantCalls(&jobs, numbered("job", 0, 60)...)
				s.wantCalls(&mails, numbered("mail", 0, 60)...)
				for _, bus := range pods {
					if h := bus.Health(s.Context()); !h.OK || len(h.Notes) > 0 {
						s.Errorf("Health reports %q and %q", h.Reasons, h.Notes)
					}
				}
			})
		})
	}
}

// The insert of the first pod either fails and is repeated, or reaches the database only when the network returns.
func TestMessageThatACutOffPodStoresLateIsNotRepeated(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"", "k"} {
		for _, insertArrives := range []bool{false, true} {
			t.Run(fmt.Sprintf("key %q, insert arrives %t", key, insertArrives), func(t *testing.T) {
				t.Parallel()
				inBothOrders(t, func(s *service, before, after []subscribe.Option) {
					var debits journal
					var cutOff, wasCutOff atomic.Bool
					var lateInsert atomic.Pointer[func()]
					errNetwork := errors.New("no route to the database")
					hooks := faultstore.Hooks{
						Before: func(context.Context, faultstore.Call) error {
							if cutOff.Load() {
								return errNetwork
							}
							return nil
						},
						Accept: func(ctx context.Context, m faultstore.Member, recs []*storage.Record) ([]*storage.Record, error) {
							if wasCutOff.Swap(true) {
								return m.Accept(ctx, recs...)
							}
							cutOff.Store(true)
							sent := *recs[0]
							lateInsert.Store(new(func() { _, _ = m.Accept(context.WithoutCancel(ctx), &sent) }))
							return nil, errNetwork
						},
					}
					s.start(func(o *cap.Options) {
						quiet(o)
						o.Storage = faultstore.Wrap(s.store, hooks)
					}, subscribe.To("debit", debits.handle, before...))
					unconfirmed := &cap.Message{ID: "debit 1", Topic: "debit", Body: []byte(`"debit 1"`), Headers: map[string]string{transport.HeaderKey: key}}
					s.wantError(s.queue.Send(s.Context(), []*cap.Message{unconfirmed})[0], transport.ErrBusy)
					pass(2 * time.Minute)

					s.queue = memqueue.New(memqueue.Config{}) // the broker redelivers it
					s.start(nil, subscribe.To("debit", debits.handle, after...))
					s.deliver(key, "debit 1")
					pass(time.Minute)
					s.wantCalls(&debits, "debit 1")
					if insertArrives {
						(*lateInsert.Load())()
					}
					cutOff.Store(false)
					pass(5 * time.Minute)
					s.wantCalls(&debits)
					if rows := s.store.Records(storage.Inbox); len(rows) != 1 {
						s.Errorf("the inbox has %d rows", len(rows))
					}
				})
			})
		}
	}
}

func TestRegionWhoseOnlyPodRestartsKeepsItsOrder(t *testing.T) {
	t.Parallel()
	for _, down := range []time.Duration{13 * time.Second, 3 * time.Minute} {
		for _, audited := range []bool{false, true} {
			t.Run(fmt.Sprintf("for %s, audited %t", down, audited), func(t *testing.T) {
				t.Parallel()
				inService(t, func(s *service) {
					s.queue = memqueue.New(memqueue.Config{Linger: time.Hour})
					var shipped journal
					slow := func(ctx context.Context, text string) error {
						time.Sleep(down / 50)
						return shipped.handle(ctx, text)
					}
					region := func(name string) *cap.Bus {
						subs := []subscribe.Subscription{subscribe.To("placed."+name, slow, subscribe.Name("ship"))}
						if audited {
							subs = append(subs, subscribe.To("placed.*", new(journal).handle))
						}
						return s.start(nil, subs...)
					}
					eu, us := region("eu"), region("us")
					texts := numbered("placed.us", 0, 300)
					for n, text := range texts {
						switch n {
						case 100:
							s.must(us.Stop(s.Context()))
						case 200:
							region("us")
						}
						s.deliver("k", text)
						pass(down / 100)
					}
					pass(6*down + time.Minute)
					s.wantCalls(&shipped, texts...)
					s.wantNoFailedRow()
					if h := eu.Health(s.Context()); !h.OK {
						s.Errorf("Health reports %q", h.Reasons)
					}
				})
			})
		}
	}
}

func TestTopicThatAnotherSubscriptionKeepsFailsNothingWhenItIsDropped(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var shipped, billed journal
		brief := func(o *cap.Options) { o.UnhandledAfter = 3 * time.Minute }
		bill := subscribe.To("placed", billed.handle, subscribe.Name("bill"))
		s.must(s.start(brief, bill, subscribe.To("placed", shipped.handle, subscribe.Name("ship"))).Stop(s.Context()))
		bus := s.start(brief, bill, subscribe.To("paid", shipped.handle, subscribe.Name("ship")))
		pass(time.Minute)
		for _, text := range numbered("placed", 0, 20) {
			s.deliver("k", text)
			pass(30 * time.Second)
			if h := bus.Health(s.Context()); !h.OK || len(h.Notes) > 0 {
				s.Fatalf("after %s, Health reports %q and %q", text, h.Reasons, h.Notes)
			}
		}
		s.wantCalls(&billed, numbered("placed", 0, 20)...)
		s.wantCalls(&shipped)
		s.wantNoFailedRow()
	})
}

func TestStartListsOnlyTheRowsThatMustMove(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var listed atomic.Int64
		counted := func(o *cap.Options) {
			o.Storage = faultstore.Wrap(s.store, faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
				l, err := s.store.List(ctx, f, p)
				if p.Unfinished {
					listed.Add(int64(len(l.Rows)))
				}
				return l, err
			}})
		}
		later := func(context.Context, string) error { return subscribe.Snooze(time.Hour) }
		waits := subscribe.To("waits", later)
		old := s.start(nil, waits, subscribe.To("a", j.handle), subscribe.To("b", later))
		s.deliver("k", slices.Concat(numbered("waits", 0, 500), []string{"a 0"})...)
		s.deliver("other key", "b 0")
		pass(10 * time.Second)
		s.must(old.Stop(s.Context()))

		joined := []subscribe.Subscription{waits, subscribe.To("a", j.handle, subscribe.OrderedWith("x")), subscribe.To("b", later, subscribe.OrderedWith("x"))}
		mover := s.start(counted, joined...)
		pass(time.Minute)
		s.must(mover.Stop(s.Context()))
		s.start(counted, joined...)
		s.deliver("k", "a 1")
		pass(time.Second)
		s.wantCalls(&j, "a 0", "a 1")
		pass(10 * time.Minute)
		if n := listed.Load(); n != 1 {
			s.Errorf("%d rows were listed, and one had to move", n)
		}
	})
}

func TestOnlyTheSubscriptionThatGetsTheRowsWaits(t *testing.T) {
	t.Parallel()
	inBothOrders(t, func(s *service, before, after []subscribe.Option) {
		var moved, unrelated journal
		other := subscribe.To("other", unrelated.handle, subscribe.Ordered()) // a sibling would wait too
		old := s.start(nil, other, subscribe.To("a", moved.handle, before...))
		s.start(nil, other, subscribe.To("a", moved.handle, after...))
		s.must(old.Stop(s.Context()))
		for n := range 18 { // a sync, and the 11 s of the move
			s.deliver("k", fmt.Sprint("a ", n), fmt.Sprint("other ", n))
			pass(time.Second)
			s.wantCalls(&unrelated, fmt.Sprint("other ", n))
		}
		s.wantCalls(&moved, numbered("a", 0, 18)...)
	})
}

func TestMovedRowKeepsItsIDAndItsAttempts(t *testing.T) {
	t.Parallel()
	inBothOrders(t, func(s *service, before, after []subscribe.Option) {
		slowly := subscribe.FailedRetryInterval(time.Hour)
		old := s.start(quiet, subscribe.To("a", failAlways, append(before, slowly)...))
		s.deliver("k", "a 1")
		pass(time.Minute)
		s.must(old.Stop(s.Context()))
		was := s.received("a")
		s.start(quiet, subscribe.To("a", failAlways, append(after, slowly)...))
		pass(time.Minute)
		if is := s.received("a"); is.Subscriber == was.Subscriber || is.ID != was.ID || is.State != operator.Retrying || is.Attempts != was.Attempts {
			s.Errorf("the message was %+v, and is %+v", was, is)
		}
	})
}

// The only worker is busy while the move begins and ends, so a later row waits in memory for all that time.
func TestRowThatWasQueuedBeforeAMoveOvertakesNoMovedRow(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		shared, oneWorker := subscribe.OrderedWith("shared"), func(o *cap.Options) { o.Concurrency = 1 }
		b := subscribe.To("b", func(ctx context.Context, text string) error {
			if text == "b long" {
				time.Sleep(20 * time.Second)
			}
			return j.handle(ctx, text)
		}, shared)
		old := s.start(nil, subscribe.To("a", func(context.Context, string) error { return subscribe.Snooze(time.Second) }))
		s.deliver("k", "a 1")
		s.start(oneWorker, subscribe.To("a", j.handle, shared), b)
		s.deliver("other key", "b long")
		s.deliver("k", "b 2")
		pass(2 * time.Second)
		s.must(old.Stop(s.Context()))
		pass(time.Minute)
		s.wantCalls(&j, "b long", "a 1", "b 2")
	})
}

func TestSequenceOnPartitionsWaitsForTheRowsThatHaveMovedThere(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var repaired atomic.Bool
		handle := func(ctx context.Context, text string) error {
			if text == "a 1" && !repaired.Load() {
				return subscribe.Snooze(10 * time.Second)
			}
			return j.handle(ctx, text)
		}
		old := s.start(onPartitions, subscribe.To("a", handle))
		s.deliver("k", "a 1")
		pass(time.Second)
		s.must(old.Stop(s.Context()))
		var unrelated journal
		bus := s.start(onPartitions, subscribe.To("a", handle, subscribe.Sequential("all")), subscribe.To("other", unrelated.handle))
		s.deliver("k", "a 2")
		pass(2 * time.Minute)
		s.deliver("k", "a 3", "other 1")
		pass(time.Second)
		s.wantCalls(&j)
		s.wantCalls(&unrelated, "other 1")
		wantText(s, bus.Health(s.Context()).Notes, "from before it was set up")
		repaired.Store(true)
		pass(time.Minute)
		s.wantCalls(&j, "a 1", "a 2", "a 3")
	})
}

func TestHandlerStaysInItsPausedSubscription(t *testing.T) {
	t.Parallel()
	inBothOrders(t, func(s *service, before, after []subscribe.Option) {
		var j journal
		old := s.start(quiet, subscribe.To("a", j.handle, before...))
		paused := operator.SubscriptionID{Group: "test", Subscriber: s.definition().Subscriptions[0].Name}
		_, err := s.operator.PauseSubscription(s.Context(), paused, operator.PauseOptions{})
		s.must(err)
		pass(10 * time.Second)
		s.deliver("k", "a 1")
		s.must(old.Stop(s.Context()))
		s.start(quiet, subscribe.To("a", j.handle, after...))
		s.deliver("k", "a 2")
		pass(5 * time.Minute)
		s.wantCalls(&j)

		_, err = s.operator.ResumeSubscription(s.Context(), paused)
		s.must(err)
		pass(time.Minute)
		s.wantCalls(&j, "a 1", "a 2")
	})
}

func TestRollbackOfASplitRepeatsNothing(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		whole, placed := subscribe.To("order.*", j.handle, subscribe.Name("orders")), subscribe.To("order.placed", j.handle, subscribe.Name("orders"))
		deploy := func(subs ...subscribe.Subscription) *cap.Bus {
			bus := s.start(quiet, subs...)
			pass(time.Minute)
			return bus
		}
		s.must(deploy(whole).Stop(s.Context()))
		s.must(deploy(placed).Stop(s.Context()))
		split := deploy(placed, subscribe.To("order.refunded", j.handle))
		s.deliver("k", "order.refunded 1")
		pass(time.Second)
		s.must(split.Stop(s.Context()))
		deploy(whole)
		s.wantCalls(&j, "order.refunded 1")
	})
}
