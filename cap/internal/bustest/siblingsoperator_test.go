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
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func (s *service) pauseSubscription(name string) {
	s.Helper()
	_, err := s.operator.PauseSubscription(s.Context(), operator.SubscriptionID{Group: "test", Subscriber: name}, operator.PauseOptions{})
	s.must(err)
	pass(10 * time.Second)
}

// overdueOf returns how late a subscription is, and its group.
func (s *service) overdueOf(name string) (own, group time.Duration) {
	s.Helper()
	stats, err := s.operator.Stats(s.Context())
	s.must(err)
	list, err := s.operator.SubscriptionStats(s.Context(), stats)
	s.must(err)
	i := slices.IndexFunc(list, func(sub operator.SubscriptionStats) bool { return sub.Subscriber == name })
	return list[i].Overdue, stats.Groups[0].Overdue
}

func TestRowBehindASiblingIsNeitherOverdueNorStalled(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"retries", "snoozes", "is paused", "is rate-limited", "has an open breaker", "runs long"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				fail := func(context.Context, string) error { return errors.New("not now") }
				bus := s.start(quiet, subscribe.To("cancelled", j.handle), map[string]subscribe.Subscription{
					"retries":             subscribe.To("placed", fail),
					"snoozes":             subscribe.To("placed", func(context.Context, string) error { return subscribe.Snooze(time.Hour) }),
					"is paused":           subscribe.To("placed", j.handle),
					"is rate-limited":     subscribe.To("placed", new(journal).handle, subscribe.RateLimit(1, time.Hour)),
					"has an open breaker": subscribe.To("placed", fail, subscribe.CircuitBreaker(subscribe.BreakerConfig{})),
					"runs long":           subscribe.To("placed", new(journal).taking(11*time.Minute), subscribe.Timeout(time.Hour)),
				}[how])
				if how == "is paused" {
					s.pauseSubscription("placed")
				}
				shop := s.otherService("shop")
				shop.send("first", "placed 0")
				pass(time.Second)
				shop.send("k", "placed 1", "cancelled 1")
				for range 10 {
					pass(time.Minute)
					for _, stall := range bus.Health(s.Context()).Stalls {
						if stall.LastError != "not now" { // a handler that always fails is a stall of its own
							s.Fatalf("got the stall %+v", stall)
						}
					}
				}
				s.wantCalls(&j)
				own, group := s.overdueOf("cancelled")
				siblingIsLate := how == "is rate-limited" || how == "has an open breaker"
				if own > 0 || group > time.Minute && !siblingIsLate {
					s.Errorf("the subscription is overdue by %s, and its group by %s", own, group)
				}
				pass(2 * time.Minute) // the long handler returns
			})
		})
	}
}

func TestLateRowIsOverdueBesideThousandsBehindASibling(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.start(quiet, subscribe.To("placed", j.handle), subscribe.To("cancelled", j.handle, subscribe.RateLimit(1, time.Hour)))
		s.pauseSubscription("placed")
		shop := s.otherService("shop")
		shop.send("k", append([]string{"placed"}, numbered("cancelled", 0, 3500)...)...)
		pass(2 * time.Minute)
		if own, group := s.overdueOf("cancelled"); own > 0 || group > 0 {
			s.Errorf("the subscription is overdue by %s, and its group by %s", own, group)
		}
		shop.send("free", "cancelled first", "cancelled late")
		pass(time.Minute)
		own, group := s.overdueOf("cancelled")
		if own != group || own < 50*time.Second || own > 70*time.Second {
			s.Errorf("the subscription is overdue by %s, and its group by %s, want a minute", own, group)
		}
	})
}

func TestOperatorsSeeTheSiblingsMessageThatBlocksAKey(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		s.start(quiet, subscribe.To("placed", func(context.Context, string) error { return subscribe.Snooze(time.Hour) }),
			subscribe.To("cancelled", j.handle), subscribe.To("audited", j.handle, subscribe.Unordered()))
		s.otherService("shop").send("k", "placed", "cancelled", "audited")
		pass(time.Minute)
		placed := s.received("placed")
		blocked, err := s.operator.BlockedKeys(s.Context())
		s.must(err)
		if len(blocked.Keys) != 1 || blocked.Keys[0].Blocker.ID != placed.ID || blocked.Keys[0].Waiting.Count != 1 || !blocked.Keys[0].InSiblings {
			s.Errorf("the blocked keys are %+v", blocked)
		}
		reasons, err := s.operator.WhyWaiting(s.Context(), operator.Received, s.received("cancelled").ID)
		s.must(err)
		if len(reasons) != 1 || reasons[0].Kind != operator.WaitKey || reasons[0].Blocker.ID != placed.ID {
			s.Errorf("the reasons are %+v", reasons)
		}
	})
}

// rejectingOnce returns a handler that rejects its first message.
func (j *journal) rejectingOnce() func(context.Context, string) error {
	var rejected atomic.Bool
	return func(ctx context.Context, text string) error {
		if !rejected.Swap(true) {
			return subscribe.Reject(errors.New("no"))
		}
		return j.handle(ctx, text)
	}
}

func TestRetryCountsALaterMessageInASibling(t *testing.T) {
	t.Parallel()
	for how, isOvertaken := range map[string]bool{
		"succeeded": true, "succeeded before a stop": true, "deleted": true, "of another publisher": false, "with its own order": false,
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				var options []subscribe.Option
				if how == "with its own order" {
					options = append(options, subscribe.Ordered())
				}
				bus := s.start(quiet, subscribe.To("placed", j.rejectingOnce()), subscribe.To("cancelled", j.handle, options...))
				shop := s.otherService("shop")
				shop.send("k", "placed")
				if how == "of another publisher" {
					shop = s.otherService("support")
				}
				shop.send("k", "cancelled")
				pass(time.Minute)
				later := s.received("cancelled").ID
				switch how {
				case "succeeded before a stop":
					s.must(bus.Stop(s.Context()))
				case "deleted":
					_, err := s.operator.Delete(s.Context(), operator.Received, later)
					s.must(err)
					later = ""
				}
				r, err := s.operator.Retry(s.Context(), operator.Received, s.received("placed").ID)
				s.must(err)
				if isOvertaken && (r.Overtaken != 1 || r.Refusals[0].LaterID != later) || !isOvertaken && r.Done != 1 {
					s.Errorf("the result is %+v", r)
				}
			})
		})
	}
}

func TestRetriedMessageRunsBeforeOneThatWaitsInASibling(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"snoozes", "is paused"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j journal
				refund, ready := j.until("cancelled")
				charge := j.rejectingOnce()
				s.start(quiet, subscribe.To("cancelled", refund), subscribe.To("placed", func(ctx context.Context, text string) error {
					time.Sleep(21 * time.Second)
					return charge(ctx, text)
				}))
				if how == "is paused" {
					s.pauseSubscription("cancelled")
				}
				s.otherService("shop").send("k", "placed", "cancelled")
				pass(25 * time.Second)
				r, err := s.operator.Retry(s.Context(), operator.Received, s.received("placed").ID)
				s.must(errors.Join(err, r.Err()))
				ready.Store(true)
				_, err = s.operator.ResumeSubscription(s.Context(), operator.SubscriptionID{Group: "test", Subscriber: "cancelled"})
				s.must(err)
				pass(2 * time.Minute)
				s.wantCalls(&j, "placed", "cancelled")
			})
		})
	}
}

// unsendable never sends the messages of some topics while it has them.
type unsendable struct {
	transport.Transport

	topics *atomic.Pointer[[]string]
}

func (u unsendable) Send(ctx context.Context, msgs []*transport.Message) []error {
	errs := make([]error, len(msgs))
	for i, m := range msgs {
		if slices.Contains(*u.topics.Load(), m.Topic) {
			errs[i] = fmt.Errorf("topic %s is closed", m.Topic)
		} else {
			errs[i] = u.Transport.Send(ctx, msgs[i:i+1])[0]
		}
	}
	return errs
}

func TestOnlyAMessageThatIsSentOutOfOrderWaitsForNoSibling(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		ship, ready := j.until("shipped")
		s.start(quiet, subscribe.To("placed", j.handle), subscribe.To("shipped", ship), subscribe.To("returned", j.handle))
		var closed atomic.Pointer[[]string]
		closed.Store(&[]string{"placed", "returned"})
		outbox := memstore.New(memstore.Config{})
		bus := s.start(func(o *cap.Options) {
			quiet(o)
			o.Storage = outbox
			o.Transport = unsendable{s.queue, &closed}
		})
		op, err := operator.New(outbox, operator.Config{})
		s.must(err)
		for _, topic := range []string{"placed", "shipped", "returned"} {
			s.must(bus.Publish(s.as("acme"), cap.NoTx, topic, topic, cap.WithKey("k")))
			pass(time.Minute)
			_, err := op.GiveUpMatching(s.Context(), operator.Filter{Box: operator.Published, Topic: topic}, operator.Bulk{})
			s.must(err)
			pass(time.Minute)
		}
		closed.Store(&[]string{})
		failed, err := op.List(s.Context(), operator.Filter{Box: operator.Published, States: []operator.State{operator.Failed}}, operator.Page{})
		s.must(err)
		f := operator.Filter{Box: operator.Published}
		for _, m := range failed.Messages {
			id, err := storage.ParseID(m.ID)
			s.must(err)
			f.IDs = append(f.IDs, id)
		}
		r, err := op.RetryMatching(s.Context(), f, operator.Bulk{ConfirmOvertaken: true})
		if err != nil || r.Done != 2 {
			s.Fatalf("the result is %+v: %v", r, err)
		}
		pass(time.Minute)
		s.wantCalls(&j, "placed")
		ready.Store(true)
		pass(time.Minute)
		s.wantCalls(&j, "shipped", "returned")
	})
}
