package enginetest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// wantRetry retries the one failed message, and confirms that only if it is expected to count as overtaken.
func wantRetry(t *testing.T, r *testrig.Rig, overtaken bool) {
	t.Helper()
	op, failed := r.MustOperator(t), operator.Filter{Box: operator.Received}
	result, err := op.RetryMatching(t.Context(), failed, operator.Bulk{})
	if err != nil || result.Done+result.Overtaken != 1 || (result.Overtaken == 1) != overtaken {
		t.Fatalf("got %+v, %v; want overtaken: %t", result, err, overtaken)
	}
	if overtaken {
		testrig.Done(t, 1)(op.RetryMatching(t.Context(), failed, operator.Bulk{ConfirmOvertaken: true}))
	}
}

func publishPrice(t *testing.T, r *testrig.Rig, price string) {
	t.Helper()
	testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "price", price, cap.WithKey("lamp"), cap.WithID(cap.IDFor("price", price))))
	testrig.Elapse(time.Minute)
}

func TestRetryOfAMessageThatNoSubscriptionHadTaken(t *testing.T) {
	t.Parallel()
	ordered := []subscribe.Option{subscribe.Ordered()}
	for name, c := range map[string]struct {
		opts      []subscribe.Option
		later     string
		keyless   bool
		wait      time.Duration
		overtaken bool
	}{
		"the last in its order":            {opts: ordered},
		"a later one in its order":         {opts: ordered, later: "new", overtaken: true},
		"a later one without an order":     {opts: []subscribe.Option{subscribe.Unordered()}, later: "new"},
		"a later one in the default order": {later: "new", overtaken: true},
		"it has no key":                    {later: "new", keyless: true},
		"its id may have been forgotten":   {wait: 22 * time.Hour, overtaken: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, opts := testrig.NewJournal(), cap.Options{PollInterval: 10 * time.Second}
				other := subscribe.To("other", func(context.Context, string) error { return nil })
				publisher := testrig.New(t, opts)
				publisher.Queue = memqueue.New(memqueue.Config{Linger: 100 * time.Hour})
				publisher = publisher.Again(t, opts).Started(t)
				r := publisher.Again(t, opts, other, subscribe.To("price", j.Handler, c.opts...)).Started(t)
				testrig.Elapse(time.Minute)
				testrig.MustDo(t, r.Stop(t.Context()))
				_, err := groupdef.Update(t.Context(), r.Store, "v1", "test", func(g *groupdef.Group) error {
					g.Remove("price") // without a mark, its messages are stored without a subscription
					return nil
				})
				testrig.MustDo(t, err)
				if c.keyless {
					testrig.MustDo(t, publisher.Publish(t.Context(), cap.NoTx, "price", "old"))
				} else {
					publishPrice(t, publisher, "old")
				}
				without := r.Again(t, opts, other).Started(t)
				testrig.Elapse(3 * time.Hour)
				testrig.MustDo(t, without.Stop(t.Context()))
				r.Started(t)
				want := []string{"old"}
				if c.later != "" {
					publishPrice(t, publisher, c.later)
					want = []string{c.later, "old"}
				}
				testrig.Elapse(c.wait)
				wantRetry(t, r, c.overtaken)
				testrig.Elapse(time.Hour)
				j.Is(t, want...)
			})
		})
	}
}

func TestRetryAfterATrackerMayHaveForgottenItsKey(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for _, age := range []time.Duration{29 * day, 31 * day} {
		synctest.Test(t, func(t *testing.T) {
			r := testrig.Running(t, cap.Options{}, subscribe.To("price", refusingBad(testrig.NewJournal()), subscribe.Unordered()))
			publishPrice(t, r, "bad")
			testrig.MustDo(t, r.Stop(t.Context()))
			testrig.Elapse(age)
			wantRetry(t, r, age > 30*day)
		})
	}
}

func TestRetryKnowsTheRetentionOfStoppedInstances(t *testing.T) {
	t.Parallel()
	const week = 7 * 24 * time.Hour
	for name, c := range map[string]struct {
		before, after, wait time.Duration
		onlyPublisher       bool
		overtaken           bool
	}{
		"raised too late":              {before: time.Hour, after: week, wait: 3 * time.Hour, overtaken: true},
		"raised in time":               {before: 4 * time.Hour, after: week, wait: 3 * time.Hour},
		"long all along":               {before: week, after: week, wait: 25 * time.Hour},
		"a publisher keeps more":       {before: time.Hour, after: week, wait: 3 * time.Hour, onlyPublisher: true, overtaken: true},
		"a publisher keeps less":       {before: week, after: time.Hour, wait: 3 * time.Hour, onlyPublisher: true},
		"recent, with a stopped group": {before: time.Hour, onlyPublisher: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				subs := []subscribe.Subscription{subscribe.To("price", refusingBad(testrig.NewJournal()), subscribe.Ordered())}
				r := testrig.Running(t, cap.Options{SucceedMessageExpiredAfter: c.before}, subs...)
				testrig.Elapse(time.Minute)
				publishPrice(t, r, "bad")
				testrig.MustDo(t, r.Stop(t.Context()))
				testrig.Elapse(c.wait)
				if c.onlyPublisher {
					subs = nil
				}
				r = r.Again(t, cap.Options{SucceedMessageExpiredAfter: c.after}, subs...).Started(t)
				testrig.Elapse(time.Minute)
				wantRetry(t, r, c.overtaken)
			})
		})
	}
}

func TestRetryFindsALaterMessageUnderAnotherName(t *testing.T) {
	t.Parallel()
	for _, then := range []string{"running", "stopped", "rolled back"} {
		t.Run(then, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				handler := refusingBad(testrig.NewJournal())
				old := testrig.Running(t, cap.Options{}, subscribe.To("price", handler, subscribe.Ordered()))
				publishPrice(t, old, "bad")
				testrig.MustDo(t, old.Stop(t.Context()))
				r := old.Again(t, cap.Options{}, subscribe.To("price", handler, subscribe.OrderedWith("catalog"))).Started(t)
				publishPrice(t, r, "new")
				if then != "running" {
					testrig.MustDo(t, r.Stop(t.Context()))
				}
				if then == "rolled back" {
					old.Started(t)
					testrig.Elapse(time.Minute)
				}
				wantRetry(t, r, true)
			})
		})
	}
}

func TestRetryIgnoresTheOtherSubscriptionsOfAStoppedGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{},
			subscribe.To("price", refusingBad(j), subscribe.Ordered()), subscribe.To("stock", j.Handler, subscribe.Ordered()))
		publishPrice(t, r, "bad")
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "stock", "5", cap.WithKey("lamp")))
		testrig.Elapse(time.Minute)
		j.Is(t, "bad", "5")
		testrig.MustDo(t, r.Stop(t.Context()))
		wantRetry(t, r, false)
	})
}
