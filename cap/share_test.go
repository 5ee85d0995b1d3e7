package cap_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// taking returns a handler that needs d for each message.
func (j *journal) taking(d time.Duration) func(context.Context, string) error {
	return func(ctx context.Context, s string) error {
		select {
		case <-time.After(d):
			return j.handler(ctx, s)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// publishNumbers publishes 0 to n-1. With keys, the key of i is i%keys.
func publishNumbers(t *testing.T, r *rig, topic string, n, keys int) {
	t.Helper()
	msgs := make([]cap.Outgoing, n)
	for i := range msgs {
		msgs[i] = cap.Outgoing{Topic: topic, Msg: strconv.Itoa(i)}
		if keys > 0 {
			msgs[i].Opts = []cap.PublishOption{cap.WithKey(strconv.Itoa(i % keys))}
		}
	}
	mustDo(t, r.PublishMany(t.Context(), cap.NoTx, msgs...))
}

// wantNumbers checks that each was handled once, and after the previous one of its key.
func wantNumbers(t *testing.T, j *journal, n, keys int) {
	t.Helper()
	seen := map[int]bool{}
	for _, s := range j.all() {
		i, _ := strconv.Atoi(s)
		if seen[i] || keys > 0 && i >= keys && !seen[i-keys] {
			t.Fatalf("%d was handled twice or too early", i)
		}
		seen[i] = true
	}
	if len(seen) != n {
		t.Fatalf("%d of %d messages handled", len(seen), n)
	}
}

// withAndWithoutKeys runs a test in virtual time, for 0 and 40 keys.
func withAndWithoutKeys(t *testing.T, test func(t *testing.T, keys int, opts ...subscribe.Option)) {
	t.Helper()
	for keys, opts := range map[int][]subscribe.Option{0: nil, 40: {subscribe.Ordered()}} {
		t.Run(strconv.Itoa(keys)+" keys", func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, keys, append(opts, subscribe.Concurrency(4))...) })
		})
	}
}

func TestNewInstancesShareTheBacklog(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j := newJournal()
		sub := subscribe.To("t", j.taking(200*time.Millisecond), opts...)
		r := running(t, cap.Options{}, sub)
		publishNumbers(t, r, "t", 400, keys)
		elapse(time.Second)
		for range 3 {
			r.again(t, cap.Options{}, sub).start(t)
		}
		elapse(7 * time.Second) // one instance needs 20 s, and four need 5
		wantNumbers(t, j, 400, keys)
	})
}

func TestSlowSubscriptionDoesNotDelayItsGroup(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		fast := newJournal()
		r := running(t, cap.Options{Concurrency: 4}, subscribe.To("slow", newJournal().taking(200*time.Millisecond), opts...), subscribe.To("fast", fast.handler))
		publishNumbers(t, r, "slow", 2000, keys)
		elapse(200 * time.Millisecond)
		publishNumbers(t, r, "fast", 100, 0)
		elapse(time.Second)
		wantNumbers(t, fast, 100, 0)
	})
}

func TestInboxBacklogIsBounded(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		const n, limit, batch, held = 400, 100, 10, 14
		j := newJournal()
		r := running(t, cap.Options{MaxInboxBacklog: limit, BatchSize: batch}, subscribe.To("t", j.taking(200*time.Millisecond), opts...))
		publishNumbers(t, r, "t", 8, keys) // the workers are busy, and known to be slow
		elapse(300 * time.Millisecond)
		publishNumbers(t, r, "t", n-8, keys)
		peak := 0
		for range 50 {
			elapse(500 * time.Millisecond)
			peak = max(peak, len(r.store.Records(storage.Inbox))-len(j.all()))
		}
		if peak < limit/2 || peak > limit+batch+held || len(j.all()) != n {
			t.Errorf("up to %d messages waited with a limit of %d; %d of %d handled", peak, limit, len(j.all()), n)
		}
	})
}

func TestInboxBacklogIsBoundedWithSeveralReceivers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var done tally
		r := running(t, cap.Options{MaxInboxBacklog: 50, BatchSize: 10, ConsumerCount: 4, Concurrency: 4, SendWindow: 1000}, subscribe.To("t", done.slowly))
		r.publishAs(t, "order", 8)
		elapse(150 * time.Millisecond)
		r.publishAs(t, "order", testenv.Sized(1000, 400))
		elapse(testenv.Sized(10*time.Second, 2*time.Second))
		if waiting := len(r.store.Records(storage.Inbox)) - done.get("order"); waiting > 150 {
			t.Errorf("%d messages wait with a limit of 50", waiting)
		}
	})
}

func TestBlockedKeyAboveTheBacklogLimitStopsNoOtherKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{MaxInboxBacklog: 10, Concurrency: 1}, subscribe.To("t", func(ctx context.Context, s string) error {
			if pause(200 * time.Millisecond); s == "0" {
				return subscribe.Snooze(time.Hour)
			}
			return j.handler(ctx, s)
		}, subscribe.Ordered()))
		publishNumbers(t, r, "t", 1, 1)
		elapse(150 * time.Millisecond)
		publishNumbers(t, r, "t", 100, 1)
		elapse(time.Second)
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "other", cap.WithKey("other")))
		elapse(5 * time.Second)
		if !slices.Equal(j.all(), []string{"other"}) {
			t.Errorf("handled %v", j.all())
		}
	})
}

func TestBacklogBehindABlockedKeyIsBounded(t *testing.T) {
	t.Parallel()
	const n, batch = 200, 10
	for limit, want := range map[int]int{50: 50, -1: n} {
		synctest.Test(t, func(t *testing.T) {
			j, repaired := newJournal(), time.Now().Add(time.Minute)
			r := running(t, cap.Options{MaxOrderedBacklog: limit, BatchSize: batch}, subscribe.To("t", func(ctx context.Context, s string) error {
				if time.Now().Before(repaired) {
					return subscribe.Snooze(time.Second)
				}
				return j.handler(ctx, s)
			}, subscribe.Ordered()))
			reported := func() bool {
				return strings.Contains(strings.Join(r.Health(t.Context()).Reasons, " "), "MaxOrderedBacklog")
			}
			publishNumbers(t, r, "t", n, 1)
			elapse(50 * time.Second)
			if stored := len(r.store.Records(storage.Inbox)); stored < want || stored > want+batch || reported() != (limit > 0) {
				t.Errorf("limit %d: %d messages in the inbox, reported in Health: %t", limit, stored, reported())
			}
			op, err := r.Operator()
			mustDo(t, err)
			instances, err := op.Instances(t.Context())
			mustDo(t, err)
			if problems := strings.Join(instances[0].Problems, " "); strings.Contains(problems, "MaxOrderedBacklog") != (limit > 0) {
				t.Errorf("limit %d: the instance reports %q to operators", limit, problems)
			}
			elapse(30 * time.Second)
			wantNumbers(t, j, n, 1)
			if reported() {
				t.Error("Health still reports the limit")
			}
		})
	}
}

func TestHangingInstanceKeepsOnlyItsRunningMessages(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, release := newJournal(), make(chan struct{})
		defer close(release)
		r := running(t, cap.Options{}, subscribe.To("t", j.blocking(release), opts...))
		other := r.again(t, cap.Options{}, subscribe.To("t", j.handler, opts...)).start(t)
		mustDo(t, other.Pause("test"))
		elapse(time.Second)
		publishNumbers(t, r, "t", 40, keys)
		elapse(10 * time.Second)
		owned := slices.DeleteFunc(r.store.Records(storage.Inbox), func(rec *storage.Record) bool { return rec.Owner == 0 })
		if len(owned) != 4 || len(j.all()) != 0 {
			t.Errorf("while the other instance is paused, %d rows are owned and %d handled; want 4 and 0", len(owned), len(j.all()))
		}
		mustDo(t, other.Resume("test"))
		elapse(2 * time.Second)
		wantNumbers(t, j, 36, keys)
	})
}

func TestBusyKeysDoNotStarveOthersAfterARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, opts := newJournal(), cap.Options{Concurrency: 2, BatchSize: 5}
		r := running(t, opts, subscribe.To("t", j.taking(time.Hour), subscribe.Ordered()))
		publishNumbers(t, r, "t", 400, 20)
		elapse(5 * time.Second)
		_ = r.Stop(t.Context()) // it interrupts the handlers
		r.again(t, opts, subscribe.To("t", j.taking(time.Second), subscribe.Ordered())).start(t)
		elapse(30 * time.Second)
		for key := range 20 {
			if !slices.Contains(j.all(), strconv.Itoa(key)) {
				t.Fatalf("key %d has not had a turn: %v", key, j.all())
			}
		}
	})
}

func TestInstanceWithCapacityMakesNoExtraWrite(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		var taken atomic.Int64
		j, store := newJournal(), faultstore.Wrap(newStore(), faultstore.Hooks{
			TakeOver: func(ctx context.Context, m faultstore.Member, q storage.Query) (records, error) {
				recs, err := m.TakeOver(ctx, q)
				taken.Add(int64(len(recs)))
				return recs, err
			},
		})
		r := running(t, cap.Options{Storage: store}, subscribe.To("fast", j.handler, opts...), subscribe.To("slow", j.taking(time.Second), opts...))
		publishNumbers(t, r, "fast", 1200, keys)
		for range 5 {
			elapse(2 * time.Second)
			publishNumbers(t, r, "slow", 4, keys)
		}
		if j.wait(t, 1220); taken.Load() != 0 {
			t.Errorf("%d rows were taken over", taken.Load())
		}
	})
}

func TestSharingWithUnknownResultRepeatsNoMessage(t *testing.T) {
	t.Parallel()
	withAndWithoutKeys(t, func(t *testing.T, keys int, opts ...subscribe.Option) {
		t.Helper()
		j, base := newJournal(), newRig(t, cap.Options{})
		sub, f := subscribe.To("t", j.taking(time.Second), opts...), &faults{}
		store := faultstore.Wrap(base.store, faultstore.Hooks{ // the calls fail after they took effect
			Share: func(ctx context.Context, m storage.Sharer, ids []storage.ID) error {
				return errors.Join(m.Share(ctx, ids...), f.on("reply"))
			},
			Backlog: func(ctx context.Context, m storage.Sharer, q storage.BacklogQuery) (int, error) {
				n, err := m.Backlog(ctx, q)
				return n, errors.Join(err, f.on("reply"))
			},
		})
		f.set(errInjected, "reply")
		r := base.again(t, cap.Options{Storage: store, MaxOrderedBacklog: -1}, sub).start(t) // a limit would stop at the first count
		publishNumbers(t, r, "t", 200, keys)
		elapse(time.Second)
		base.again(t, cap.Options{}, sub).start(t)
		elapse(20 * time.Second)
		if stalls := r.Health(t.Context()).Stalls; len(stalls) == 0 || !strings.HasPrefix(stalls[0].Stage, "sharing") {
			t.Errorf("stalls: %+v", stalls)
		}
		f.clear()
		elapse(time.Minute)
		wantNumbers(t, j, 200, keys)
	})
}

func TestRetriesGetTheirTurnBesideASharedBacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var first sync.Once
		var retried atomic.Bool
		r := running(t, cap.Options{Concurrency: 1}, subscribe.To("t", func(ctx context.Context, _ string) (err error) {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt == 2 {
				retried.Store(true)
			}
			pause(700 * time.Millisecond)
			first.Do(func() { err = subscribe.RetryAfter(3*time.Second, errors.New("later")) })
			return err
		}))
		publishNumbers(t, r, "t", 100, 0)
		if elapse(8 * time.Second); !retried.Load() {
			t.Error("the retry waits behind the backlog")
		}
	})
}

func TestMaxInFlightBytes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size, fit = 10_000, 8
		j := newJournal()
		r := running(t, cap.Options{MaxInFlightBytes: fit * size, Concurrency: 50}, subscribe.To("t", j.taking(time.Second)))
		msgs := slices.Repeat([]cap.Outgoing{{Topic: "t", Msg: strings.Repeat("x", size)}}, 60)
		mustDo(t, r.PublishMany(t.Context(), cap.NoTx, msgs...))
		elapse(500 * time.Millisecond)
		if h := r.Health(t.Context()); h.Handling.InHand == 0 || h.Handling.InHand > fit+2 || h.Sending.InHand > fit+2 {
			t.Errorf("%d messages being sent and %d being handled, want about %d each", h.Sending.InHand, h.Handling.InHand, fit)
		}
		publishAll(t, r, "t", strings.Repeat("x", 2*fit*size))
		j.wait(t, len(msgs)+1)
	})
}
