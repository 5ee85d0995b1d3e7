package cap_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// ledger handles strings, and rejects "bad" until it is repaired.
type ledger struct {
	*journal

	repaired atomic.Bool
}

func newLedger() *ledger { return &ledger{journal: newJournal()} }

func (l *ledger) handle(ctx context.Context, s string) error {
	if s == "bad" && !l.repaired.Load() {
		return subscribe.Reject(errInjected)
	}
	return l.onCommit(ctx, s)
}

func (l *ledger) subscription(opts ...subscribe.Option) subscribe.Subscription {
	return subscribe.To("t", l.handle, append(opts, subscribe.Ordered(), subscribe.HoldOnFailure())...)
}

func (r *rig) publishWithKey(t *testing.T, key string, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body, cap.WithKey(key)))
	}
}

func (r *rig) op(t *testing.T) *operator.Operator {
	t.Helper()
	op, err := r.Operator()
	mustDo(t, err)
	return op
}

// messages lists a box, oldest first.
func (r *rig) messages(t *testing.T, box operator.Box, states ...operator.State) []*operator.Message {
	t.Helper()
	l, err := r.op(t).List(t.Context(), operator.Filter{Box: box, States: states}, operator.Page{Oldest: true, Content: true})
	mustDo(t, err)
	return l.Messages
}

// held returns the only failed message of the inbox, which must be held.
func (r *rig) held(t *testing.T) *operator.Message {
	t.Helper()
	failed := r.messages(t, operator.Received, operator.Failed)
	if len(failed) != 1 || !failed[0].Held {
		t.Fatalf("%d messages have failed, want one that is held: %+v", len(failed), failed)
	}
	return failed[0]
}

// act applies an action, which must change the message.
func act(t *testing.T, action func(context.Context, operator.Box, ...string) (operator.Result, error), box operator.Box, id string) {
	t.Helper()
	if res, err := action(t.Context(), box, id); err != nil || res.Done != 1 {
		t.Fatalf("the action returned %+v, %v", res, err)
	}
}

func TestHeldKeyWaitsForARetry(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]subscribe.Option{"alone": nil, "in a shared transaction": {subscribe.SharedTx(10)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, callbacks := newLedger(), newJournal()
				var failures atomic.Int32
				r := running(t, cap.Options{
					FailedMessageExpiredAfter: time.Minute, CollectorCleaningInterval: time.Minute, UnhandledAfter: time.Minute,
					FailedThresholdCallback: func(context.Context, gocap.FailedInfo) { callbacks.add("failed") },
					HandleTrace: &subscribe.Trace{Settled: func(_ *storage.Record, o storage.Outcome, _ bool) {
						if o.Kind == storage.Fail {
							failures.Add(1)
						}
					}},
				}, l.subscription(opts...))
				r.publishWithKey(t, "k", "1", "bad", "3", "4")
				elapse(time.Second)
				r.publishWithKey(t, "other", "x")
				elapse(6 * time.Minute)
				l.want(t, "1", "x")
				h := r.Health(t.Context())
				if !h.OK || h.Groups[0].Held != 1 || !strings.Contains(strings.Join(h.Notes, "\n"), "1 keys of group test are held") || failures.Load() != 1 {
					t.Errorf("%d failures were counted, and Health is %+v", failures.Load(), h)
				}

				act(t, r.op(t).Retry, operator.Received, r.held(t).ID)
				elapse(time.Second)
				l.want(t, "1", "x")
				l.repaired.Store(true)
				act(t, r.op(t).Retry, operator.Received, r.held(t).ID)
				elapse(time.Second)
				l.want(t, "1", "x", "bad", "3", "4")
				callbacks.want(t, "failed", "failed")
			})
		})
	}
}

func TestEveryPermanentFailureHoldsItsKeyUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	publish := func(body any, opts ...cap.PublishOption) func(*testing.T, *rig) {
		return func(t *testing.T, r *rig) {
			t.Helper()
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body, append(opts, cap.WithKey("k"))...))
		}
	}
	for name, c := range map[string]struct {
		publish   func(*testing.T, *rig)
		takeovers int
	}{
		"rejected":    {publish: publish("bad")},
		"undecodable": {publish: publish(7)},
		"poison":      {publish: publish("poison"), takeovers: 5},
		"refused on arrival": {publish: func(t *testing.T, r *rig) {
			t.Helper()
			headers := map[string]string{"cap-key": "k", "large": strings.Repeat("x", 2<<20)}
			mustDo(t, r.queue.Send(t.Context(), []*cap.Message{{ID: "m", Topic: "t", Headers: headers, Body: []byte(`"large"`)}})[0])
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, callbacks := newLedger(), newJournal()
				r := newRig(t, cap.Options{})
				store := faultstore.Wrap(r.store, faultstore.Hooks{Due: func(ctx context.Context, m faultstore.Member, q storage.Query) (records, time.Duration, error) {
					recs, next, err := m.Due(ctx, q)
					for _, rec := range recs {
						if m.Instance.Box == storage.Inbox && string(rec.Body) == `"poison"` {
							rec.Takeovers = c.takeovers
						}
					}
					return recs, next, err
				}})
				r = r.again(t, cap.Options{Storage: store, FailedThresholdCallback: func(context.Context, gocap.FailedInfo) { callbacks.add("failed") }}, l.subscription()).start(t)
				c.publish(t, r)
				r.publishWithKey(t, "k", "2")
				elapse(time.Minute)
				l.want(t)
				act(t, r.op(t).GiveUp, operator.Received, r.held(t).ID)
				elapse(time.Second)
				l.want(t, "2")
				callbacks.want(t, "failed")
			})
		})
	}
}

func TestInterruptedCallbackOfAHeldMessageIsRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, callbacks := newLedger(), newJournal()
		first := newRig(t, cap.Options{FailedThresholdCallback: func(ctx context.Context, _ gocap.FailedInfo) { <-ctx.Done() }}, l.subscription())
		mustDo(t, first.Start(t.Context()))
		first.publishWithKey(t, "k", "bad", "2")
		elapse(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = first.Stop(ctx) // it has to interrupt the callback
		opts := cap.Options{FailedThresholdCallback: func(context.Context, gocap.FailedInfo) { callbacks.add("failed") }}
		r := first.again(t, opts, l.subscription(subscribe.SharedTx(10))).start(t)
		elapse(time.Minute)
		callbacks.want(t, "failed")
		r.held(t)
		l.want(t)
	})
}

func TestHeldKeyStaysHeldWhenItsSubscriptionIsRenamed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLedger()
		old := running(t, cap.Options{}, l.subscription())
		old.publishWithKey(t, "k", "bad", "2")
		elapse(time.Second)
		mustDo(t, old.Stop(t.Context()))
		r := old.again(t, cap.Options{}, l.subscription(subscribe.Name("new"))).start(t)
		r.publishWithKey(t, "k", "3")
		elapse(time.Minute)
		l.want(t)
		mustDo(t, r.Stop(t.Context()))

		elapse(48 * time.Hour) // the inbox can no longer tell who has had them
		r = r.again(t, cap.Options{}, l.subscription(subscribe.Name("newer"))).start(t)
		r.publishWithKey(t, "k", "4")
		elapse(time.Minute)
		l.want(t)
		l.repaired.Store(true)
		_, err := r.op(t).RetryMatching(t.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{})
		mustDo(t, err)
		elapse(time.Second)
		l.want(t, "bad", "2", "3", "4")
	})
}

func TestHoldOnFailureNeedsAController(t *testing.T) {
	t.Parallel()
	store := faultstore.Wrap(newStore(), faultstore.Hooks{Hide: faultstore.Operator})
	err := newRig(t, cap.Options{Storage: store}, newLedger().subscription()).Start(t.Context())
	if err == nil || !slices.Contains(strings.Fields(err.Error()), "HoldOnFailure") {
		t.Errorf("Start returned %v", err)
	}
}

func TestHeldKeyStaysHeldWhenARenamedSubscriptionLacksTheOption(t *testing.T) {
	t.Parallel()
	for name, age := range map[string]time.Duration{"recent": time.Minute, "too old to deduplicate": 48 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := newLedger()
				old := running(t, cap.Options{}, l.subscription())
				old.publishWithKey(t, "k", "bad")
				elapse(time.Second)
				mustDo(t, old.Stop(t.Context()))
				elapse(age)
				old = old.again(t, cap.Options{}, l.subscription()).start(t)
				old.publishWithKey(t, "k", "2")
				elapse(time.Second)
				mustDo(t, old.Stop(t.Context()))

				r := old.again(t, cap.Options{}, subscribe.To("t", l.handle, subscribe.Ordered(), subscribe.Name("new"))).start(t)
				elapse(time.Minute)
				l.want(t)
				l.repaired.Store(true)
				act(t, r.op(t).Retry, operator.Received, r.held(t).ID)
				elapse(time.Second)
				l.want(t, "bad", "2")
			})
		})
	}
}

func TestReleasedKeyIsLeftToTheInstanceWithItsSubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, opts := newLedger(), cap.Options{UnhandledAfter: 5 * time.Minute}
		first := running(t, opts, l.subscription())
		first.publishWithKey(t, "k", "bad", "2", "3")
		elapse(time.Second)
		mustDo(t, first.Stop(t.Context())) // now no instance owns the rows
		r := first.again(t, opts, l.subscription()).start(t)
		elapse(time.Second / 3) // so that the two never poll at the same moment
		held := operator.Filter{Box: operator.Received, IDs: []storage.ID{r.store.Records(storage.Inbox)[0].ID}}
		opts.Storage = faultstore.Wrap(r.store, faultstore.Hooks{TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) (records, error) {
			if q.Stale > 0 {
				if _, err := r.store.Control(ctx, storage.GiveUp, held, time.Hour); err != nil {
					return nil, err
				}
			}
			return m.TakeOver(ctx, q)
		}})
		r.again(t, opts, subscribe.To("other", l.handle)).start(t)
		elapse(10 * time.Minute)
		l.want(t, "2", "3")
	})
}

func TestKeyOfARemovedSubscriptionFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLedger()
		old := running(t, cap.Options{}, l.subscription())
		old.publishWithKey(t, "k", "bad", "2", "3")
		elapse(time.Second)
		mustDo(t, old.Stop(t.Context()))
		r := old.again(t, cap.Options{UnhandledAfter: time.Minute}, subscribe.To("other", l.handle)).start(t)
		act(t, r.op(t).GiveUp, operator.Received, r.held(t).ID)
		elapse(10 * time.Minute)
		if failed := r.messages(t, operator.Received, operator.Failed); len(failed) != 3 {
			t.Errorf("%d of 3 messages have failed", len(failed))
		}
	})
}
