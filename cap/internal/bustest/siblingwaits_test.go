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
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func waitingInbox() operator.Filter {
	return operator.Filter{Box: operator.Received, States: []operator.State{operator.Scheduled, operator.Retrying}}
}

func (s *service) blockedKeys() operator.BlockedKeys {
	s.Helper()
	blocked, err := s.operator.BlockedKeys(s.Context())
	s.must(err)
	return blocked
}

func (s *service) waitsFor(name string) []operator.WaitReason {
	s.Helper()
	stats, err := s.operator.Stats(s.Context())
	s.must(err)
	list, err := s.operator.SubscriptionStats(s.Context(), stats)
	s.must(err)
	return list[slices.IndexFunc(list, func(sub operator.SubscriptionStats) bool { return sub.Subscriber == name })].WaitsFor
}

func TestGivingUpWhileAPollReadsTheSiblingsStartsNothing(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var armed atomic.Bool
		giveUpFirst := func(ctx context.Context, q storage.KeyHeadQuery) ([]storage.KeyHead, error) {
			if armed.Swap(false) {
				f := operator.Filter{Box: operator.Received}
				for _, r := range s.store.Records(storage.Inbox) {
					f.IDs = append(f.IDs, r.ID)
				}
				if _, err := s.store.Control(ctx, storage.GiveUp, f, time.Hour); err != nil {
					return nil, err
				}
			}
			return s.store.KeyHeads(ctx, q)
		}
		s.start(func(o *cap.Options) { o.Storage = faultstore.Wrap(s.store, faultstore.Hooks{KeyHeads: giveUpFirst}) },
			subscribe.To("placed", j.handle), subscribe.To("paid", j.handle))
		s.pauseSubscription("placed")
		s.otherService("shop").send("k", "placed", "paid")
		pass(time.Minute)
		armed.Store(true)
		pass(time.Minute)
		s.wantCalls(&j)
		if !s.received("paid").GivenUp {
			s.Error("no poll has read the siblings")
		}
	})
}

func TestALimitedWithdrawalTakesTheOldestAndStartsNoneOfThem(t *testing.T) {
	t.Parallel()
	for _, confirmed := range []bool{false, true} {
		t.Run(fmt.Sprint("confirmed ", confirmed), func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				s.start(quiet, subscribe.To("placed", j.handle), subscribe.To("paid", j.handle))
				s.pauseSubscription("placed")
				s.otherService("shop").send("k", append([]string{"placed"}, numbered("paid", 0, 1202)...)...)
				pass(time.Minute)
				b := operator.Bulk{Most: 1201, Progress: operator.ProgressFunc(func(operator.Result) { time.Sleep(3 * time.Second) })}
				if confirmed {
					counted, err := s.operator.GiveUpMatching(s.Context(), waitingInbox(), operator.Bulk{DryRun: true})
					s.must(err)
					b.Through = counted.Through
				}
				r, err := s.operator.GiveUpMatching(s.Context(), waitingInbox(), b)
				if err != nil || r.Done != 1201 || r.Refused > 0 {
					s.Errorf("the result is %+v: %v", r, err)
				}
				pass(time.Minute)
				s.wantCalls(&j, numbered("paid", 0, 1202)[1200:]...)
			})
		})
	}
}

func TestRetryIsRefusedWhileAMessageRunsAheadOfARowThatWasPutBack(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.start(quiet, subscribe.To("placed", j.rejectingOnce()), subscribe.To("paid", j.rejectingOnce()),
			subscribe.To("shipped", j.taking(5*time.Minute)))
		s.otherService("shop").send("k", "placed", "paid", "shipped")
		pass(time.Minute)
		s.pauseSubscription("paid")
		_, err := s.operator.RetryMatching(s.Context(), operator.Filter{Box: operator.Received, Topic: "paid"}, operator.Bulk{ConfirmOvertaken: true})
		s.must(err)
		r, err := s.operator.Retry(s.Context(), operator.Received, s.received("placed").ID)
		if err != nil || r.Overtaken != 1 {
			s.Errorf("the result is %+v: %v", r, err)
		}
		pass(5 * time.Minute)
	})
}

func TestEveryReportNamesTheHaltedSiblingAtTheEndOfAChain(t *testing.T) {
	t.Parallel()
	for halt, want := range map[operator.WaitKind]operator.WaitKind{
		operator.WaitSubscriptionPaused: operator.WaitSiblingPaused, operator.WaitBreaker: operator.WaitSiblingBreaker,
	} {
		t.Run(string(halt), func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				down := func(context.Context, string) error { return errors.New("down") }
				breaker := subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 1, ProbeInterval: time.Hour})
				s.start(quiet, subscribe.To("changed", j.handle, subscribe.Name("charge")), subscribe.To("shipped", j.handle, subscribe.Name("ship")),
					subscribe.To("changed", down, subscribe.Name("mail"), breaker), subscribe.To("audited", j.handle, subscribe.Ordered()))
				shop := s.otherService("shop")
				if halt == operator.WaitBreaker {
					shop.send("first", "changed")
					pass(time.Minute)
				} else {
					s.pauseSubscription("mail")
					shop.send("blocks no sibling", "changed 3", "changed 4")
				}
				shop.send("k", "changed 1", "shipped", "changed 2")
				pass(time.Minute)

				instances, err := s.operator.Instances(s.Context())
				s.must(err)
				if got := operator.EffectsOfPause(instances, operator.SubscriptionID{Group: "test", Subscriber: "mail"}); !slices.Equal(got.Delayed, []string{"charge", "ship"}) {
					s.Errorf("the pause has the effects %+v", got)
				}
				blocked := s.blockedKeys()
				if blocked.Total != 1 || blocked.Keys[0].Reason != halt || blocked.Keys[0].Blocker.Subscriber != "mail" || blocked.Keys[0].Waiting.Count != 3 {
					s.Errorf("the blocked keys are %+v", blocked)
				}
				namesMail := func(r operator.WaitReason) bool { return r.Kind == want && r.Blocker.Subscriber == "mail" }
				for _, name := range []string{"charge", "ship"} {
					f := waitingInbox()
					f.Subscriber = name
					l, err := s.operator.List(s.Context(), f, operator.Page{})
					s.must(err)
					reasons, err := s.operator.WhyWaiting(s.Context(), operator.Received, l.Messages[0].ID)
					if err != nil || len(reasons) != 2 || reasons[0].Kind != operator.WaitKey || !namesMail(reasons[1]) {
						s.Errorf("the message of %s waits for %+v: %v", name, reasons, err)
					}
					if got := s.waitsFor(name); len(got) != 1 || !namesMail(got[0]) {
						s.Errorf("%s waits for %+v", name, got)
					}
				}
				if got := s.waitsFor("mail"); len(got) > 0 {
					s.Errorf("mail waits for %+v", got)
				}
			})
		})
	}
}

func TestAKeyThatFailsInSeveralHandlersIsOneBlockedKey(t *testing.T) {
	t.Parallel()
	for name, third := range map[string][]subscribe.Option{"alike": nil, "ordered": {subscribe.Ordered()}, "in another group": {subscribe.Group("other")}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				down := func(context.Context, string) error { return subscribe.RetryAfter(time.Hour, errors.New("down")) }
				s.start(quiet, subscribe.To("placed", down, subscribe.Name("a")), subscribe.To("placed", down, subscribe.Name("b")),
					subscribe.To("placed", down, append(third, subscribe.Name("c"))...))
				shop := s.otherService("shop")
				for key := range 12 {
					shop.send(fmt.Sprint(key), "placed 1", "placed 2")
				}
				pass(time.Minute)
				blocked := s.blockedKeys()
				if first := blocked.Keys[0]; blocked.Total != 12 || blocked.Partial || first.Waiting.Count != 3 || len(first.AlsoBlockedIn) != 2 || blocked.Keys[1].Blocker.Key == first.Blocker.Key {
					s.Errorf("the blocked keys are %+v", blocked)
				}
			})
		})
	}
}

func TestNamingAPauseReadsNoRowsOfAllSiblingsForEach(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		const siblings, keys = 30, 5
		var subs []subscribe.Subscription
		var topics []string
		for i := range siblings {
			topics = append(topics, fmt.Sprint("t", i))
			subs = append(subs, subscribe.To(topics[i], new(journal).handle))
		}
		s.start(quiet, subs...)
		s.pauseSubscription("t0")
		shop := s.otherService("shop")
		for key := range keys {
			shop.send(fmt.Sprint(key), topics...)
		}
		pass(5 * time.Second)
		stats, err := s.operator.Stats(s.Context())
		s.must(err)
		var listed atomic.Int64
		count := func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			l, err := s.store.List(ctx, f, p)
			listed.Add(int64(len(l.Rows)))
			return l, err
		}
		counting, err := operator.New(faultstore.Wrap(s.store, faultstore.Hooks{List: count}), operator.Config{})
		s.must(err)
		list, err := counting.SubscriptionStats(s.Context(), stats)
		s.must(err)
		if n := listed.Load(); n > 5*siblings*keys || len(list[siblings-1].WaitsFor) != 1 {
			s.Errorf("%d rows were listed, and the last subscription waits for %+v", n, list[siblings-1].WaitsFor)
		}
	})
}
