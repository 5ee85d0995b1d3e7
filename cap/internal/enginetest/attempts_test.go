package enginetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// observed is a running bus with an operator that has only its storage.
type observed struct {
	*cap.Bus

	t  *testing.T
	op *operator.Operator
}

func observe(t *testing.T, o cap.Options, subs ...subscribe.Subscription) observed {
	t.Helper()
	if o.Storage == nil {
		o.Storage = memstore.New(memstore.Config{})
	}
	if o.Transport == nil {
		o.Transport = memqueue.New(memqueue.Config{})
	}
	o.Registry, o.Logger, o.Subscriptions = &subscribe.Registry{}, slog.New(slog.DiscardHandler), subs
	o.DefaultGroupName = "test"
	bus, err := cap.New(o)
	op, opErr := operator.New(o.Storage, operator.Config{})
	b := observed{bus, t, op}
	b.check(errors.Join(err, opErr))
	b.check(bus.Start(t.Context()))
	t.Cleanup(func() { b.check(bus.Stop(context.WithoutCancel(t.Context()))) })
	return b
}

func (b observed) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// newest returns the newest message of a box and its attempts.
func (b observed) newest(box operator.Box) (*operator.Message, []operator.Attempt) {
	b.t.Helper()
	l, err := b.op.List(b.t.Context(), operator.Filter{Box: box}, operator.Page{Limit: 1})
	b.check(err)
	attempts, err := b.op.Attempts(b.t.Context(), l.Messages[0])
	b.check(err)
	return l.Messages[0], attempts
}

func numbers(attempts []operator.Attempt) (all []int) {
	for _, a := range attempts {
		all = append(all, a.Number)
	}
	return all
}

// countingPuts returns a storage that counts the writes of one kind of metadata.
func countingPuts(kind string, puts *atomic.Int64) storage.Storage {
	store := memstore.New(memstore.Config{})
	return faultstore.Wrap(store, faultstore.Hooks{PutEntry: func(ctx context.Context, e storage.Entry, ttl time.Duration) error {
		if e.Kind == kind {
			puts.Add(1)
		}
		return store.PutEntry(ctx, e, ttl)
	}})
}

func writeToNilMap(m map[int]int) { m[0]++ }

func TestAttemptsExplainEachFailureAndTheSuccessAfterARetry(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"single", "batch"} {
		synctest.Test(t, func(t *testing.T) {
			var calls, puts atomic.Int64
			handle := func(ctx context.Context, _ int) error {
				switch calls.Add(1) {
				case 2:
					time.Sleep(time.Second)
					return errors.New("bad\x00\xff")
				case 3:
					writeToNilMap(nil)
				case 4:
					<-ctx.Done()
					return ctx.Err()
				}
				return nil
			}
			sub := subscribe.To("a", handle)
			if kind == "batch" {
				sub = subscribe.ToBatch("a", func(ctx context.Context, all []int) error { return handle(ctx, all[0]) })
			}
			b := observe(t, cap.Options{Storage: countingPuts(metadata.Attempts, &puts), FailedRetryCount: 3, HandlerTimeout: 5 * time.Second}, sub)
			b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
			time.Sleep(time.Minute)
			if _, attempts := b.newest(operator.Received); len(attempts) > 0 || puts.Load() > 0 {
				t.Errorf("%s: a success has cost %d writes: %+v", kind, puts.Load(), attempts)
			}
			b.check(b.Publish(t.Context(), cap.NoTx, "a", 2))
			time.Sleep(testenv.Sized(time.Hour, 5*time.Minute))
			m, _ := b.newest(operator.Received)
			_, err := b.op.Retry(t.Context(), operator.Received, m.ID)
			b.check(err)
			time.Sleep(time.Minute)
			_, a := b.newest(operator.Received)
			if !slices.Equal(numbers(a), []int{1, 3, 2, 1}) || a[0].Error != "" || !strings.Contains(a[0].Instance, "pid") ||
				a[1].Error != m.LastError || a[1].Duration != 5*time.Second || a[1].PanicAt != "" ||
				!strings.Contains(a[2].PanicAt, "writeToNilMap (") || !strings.Contains(a[2].PanicAt, "attempts_test.go:") ||
				a[3].Error != "bad\uFFFD\uFFFD" || a[3].Duration != time.Second {
				t.Errorf("%s: %+v", kind, a)
			}
		})
	}
}

type rejectingQueue struct{ *memqueue.Queue }

func (rejectingQueue) Send(_ context.Context, msgs []*transport.Message) []error {
	return slices.Repeat([]error{transport.ErrRejected}, len(msgs))
}

func TestTheLastAttemptsOfASendLastAsLongAsTheMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := observe(t, cap.Options{
			Transport: rejectingQueue{memqueue.New(memqueue.Config{})}, FailedRetryCount: 12, FailedRetryInterval: time.Second, FailedMessageExpiredAfter: 2 * time.Hour,
		})
		b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
		time.Sleep(2 * time.Hour)
		m, a := b.newest(operator.Published)
		if !slices.Equal(numbers(a), []int{12, 11, 10, 9, 8, 7, 6, 5, 4, 3}) || a[0].Error != m.LastError {
			t.Errorf("%+v", a)
		}
		time.Sleep(2 * time.Hour)
		if a, err := b.op.Attempts(t.Context(), m); len(a) > 0 || err != nil {
			t.Errorf("after the message has expired: %+v, %v", a, err)
		}
	})
}

func TestAFailureStormWritesTheLatestAttemptsAtABoundedRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var puts atomic.Int64
		b := observe(t, cap.Options{Storage: countingPuts(metadata.Attempts, &puts), Transport: rejectingQueue{memqueue.New(memqueue.Config{})}, FailedRetryCount: 1})
		b.check(b.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: "a", Msg: 1}}, 3000)...))
		time.Sleep(10 * time.Second)
		b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
		time.Sleep(2 * time.Second)
		if _, a := b.newest(operator.Published); len(a) != 1 || puts.Load() > 12*50 {
			t.Errorf("%d writes in 12 s; the latest message has %+v", puts.Load(), a)
		}
		if time.Sleep(5 * time.Minute); puts.Load() > 2100 {
			t.Errorf("%d rows have waited in memory", puts.Load())
		}
	})
}

func TestAHistoryThatCannotBeWrittenStopsNothing(t *testing.T) {
	t.Parallel()
	for _, fails := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			store := faultstore.Wrap(memstore.New(memstore.Config{}), faultstore.Hooks{PutEntry: func(ctx context.Context, e storage.Entry, _ time.Duration) error {
				if fails && e.Kind == metadata.Attempts {
					return testrig.ErrInjected
				}
				if e.Kind == metadata.Attempts {
					<-ctx.Done()
				}
				return ctx.Err()
			}})
			b := observe(t, cap.Options{Storage: store, FailedRetryCount: 5, FailedRetryInterval: time.Second},
				subscribe.To("a", func(context.Context, int) error { return errors.New("no") }))
			b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
			time.Sleep(5 * time.Second)
			began := time.Now()
			b.check(b.Stop(t.Context()))
			if m, _ := b.newest(operator.Received); m.State != operator.Failed || time.Since(began) > 250*time.Millisecond {
				t.Errorf("state %s; Stop took %s", m.State, time.Since(began))
			}
		})
	}
}

// The attempt waits in memory for a second, and its write takes four more.
func TestNoAttemptsOutliveAnEraseOrADelete(t *testing.T) {
	t.Parallel()
	for _, after := range []time.Duration{time.Second / 2, 3 * time.Second, time.Minute} {
		for name, remove := range map[string]func(*operator.Operator, context.Context, operator.Box, ...string) (operator.Result, error){
			"erase": (*operator.Operator).Erase, "delete": (*operator.Operator).Delete,
		} {
			synctest.Test(t, func(t *testing.T) {
				store := memstore.New(memstore.Config{})
				slow := faultstore.Wrap(store, faultstore.Hooks{PutEntry: func(ctx context.Context, e storage.Entry, ttl time.Duration) error {
					if e.Kind == metadata.Attempts {
						time.Sleep(4 * time.Second)
					}
					return store.PutEntry(ctx, e, ttl)
				}})
				b := observe(t, cap.Options{Storage: slow, FailedRetryCount: 1}, subscribe.To("a", func(context.Context, int) error { return errors.New("secret") }))
				b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
				time.Sleep(after)
				m, _ := b.newest(operator.Received)
				_, err := remove(b.op, t.Context(), operator.Received, m.ID)
				b.check(err)
				time.Sleep(time.Minute)
				if left, err := store.Entries(t.Context(), storage.EntryQuery{Kind: metadata.Attempts, Limit: 1}); len(left) > 0 || err != nil {
					t.Errorf("%s after %s: %s, %v", name, after, left, err)
				}
			})
		}
	}
}

func TestRepeatedCrashesAreAttempts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		shared := memstore.New(memstore.Config{})
		var calls atomic.Int64
		var b observed
		for range 3 {
			var cut atomic.Bool
			defer cut.Store(false) //nolint:gocritic // before the buses stop
			store := faultstore.Wrap(shared, faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
				if cut.Load() {
					return errors.New("no connection")
				}
				return nil
			}})
			b = observe(t, cap.Options{Storage: store}, subscribe.To("a", func(context.Context, int) error {
				cut.Store(calls.Add(1) <= 2)
				return nil
			}))
			if calls.Load() == 0 {
				b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
			}
			time.Sleep(10 * time.Minute)
		}
		if _, a := b.newest(operator.Received); len(a) != 2 || a[0].Error != "" || !strings.Contains(a[1].Error, "2 times in a row") {
			t.Errorf("after %d calls: %+v", calls.Load(), a)
		}
	})
}

type slowQueue struct{ *memqueue.Queue }

func (q slowQueue) Send(ctx context.Context, msgs []*transport.Message) []error {
	time.Sleep(7 * time.Second)
	return q.Queue.Send(ctx, msgs)
}

func TestAnInstanceReportsASendThatIsUnderWay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := observe(t, cap.Options{Transport: slowQueue{memqueue.New(memqueue.Config{})}})
		b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
		time.Sleep(6 * time.Second)
		m, _ := b.newest(operator.Published)
		all, err := b.op.Instances(t.Context())
		if b.check(err); len(all[0].Running) != 1 || all[0].Running[0].ID != m.ID || all[0].Running[0].Box != m.Box {
			t.Errorf("%+v", all[0].Running)
		}
	})
}

func TestAnInstanceReportsWhatItRunsAndPublishes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var puts atomic.Int64
		release := make(chan struct{})
		b := observe(t, cap.Options{Storage: countingPuts(metadata.Instances, &puts), Concurrency: 30, HandlerTimeout: time.Hour},
			subscribe.To("a", func(context.Context, int) error { <-release; return nil }, subscribe.Group("g")))
		self := func() operator.Instance {
			all, err := b.op.Instances(t.Context())
			b.check(err)
			return all[0]
		}
		b.check(b.Publish(t.Context(), cap.NoTx, "a", 1))
		time.Sleep(time.Second)
		first, _ := b.newest(operator.Received)
		b.check(b.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: "a", Msg: 1}}, 24)...))
		time.Sleep(5 * time.Second)
		in := self()
		if r := in.Running; in.RunningCount != 25 || len(r) != operator.MaxRunning || r[0].ID != first.ID || r[0].MessageID != first.MessageID ||
			r[0].Group != "g" || r[0].Box != first.Box || time.Since(r[0].Since) != 6*time.Second || !slices.Equal(in.Publishes, []string{"a"}) {
			t.Errorf("%+v", in)
		}
		close(release)
		if time.Sleep(5 * time.Second); self().RunningCount > 0 {
			t.Errorf("after the handlers have returned: %+v", self().Running)
		}
		puts.Store(0)
		if time.Sleep(10 * time.Minute); puts.Load() > 20 {
			t.Errorf("an idle instance wrote %d reports in ten minutes", puts.Load())
		}
		for i := range 2 * operator.MaxPublishes {
			b.check(b.Publish(t.Context(), cap.NoTx, fmt.Sprint("t", i), 1, cap.WithDelay(time.Hour)))
		}
		if time.Sleep(5 * time.Second); len(self().Publishes) != operator.MaxPublishes {
			t.Errorf("%d topics", len(self().Publishes))
		}
	})
}

// measuredQueue has a fixed backlog, or hangs while that is negative.
type measuredQueue struct {
	*memqueue.Queue

	backlog *atomic.Int64
}

func (q measuredQueue) Backlog(ctx context.Context, _ transport.Source) (int, error) {
	if q.backlog.Load() < 0 {
		<-ctx.Done()
	}
	return int(q.backlog.Load()), ctx.Err()
}

func TestTheBrokersBacklogIsNotSummedAndDelaysNoPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queue := measuredQueue{memqueue.New(memqueue.Config{}), new(atomic.Int64)}
		queue.backlog.Store(7)
		o, sub := cap.Options{Storage: memstore.New(memstore.Config{}), Transport: queue}, subscribe.To("a", func(context.Context, int) error { return nil }, subscribe.Group("g"))
		b, _ := observe(t, o, sub), observe(t, o, sub)
		time.Sleep(6 * time.Second)
		stats, err := b.op.Stats(t.Context())
		if b.check(err); stats.Groups[0].BrokerBacklog == nil || *stats.Groups[0].BrokerBacklog != 7 {
			t.Errorf("%+v", stats.Groups)
		}
		queue.backlog.Store(-1)
		time.Sleep(26 * time.Second)
		_, err = b.op.Pause(t.Context(), "g", operator.PauseOptions{})
		b.check(err)
		time.Sleep(3*time.Second + time.Millisecond)
		if stats, err = b.op.Stats(t.Context()); err != nil || len(stats.Instances[0].Paused) != 1 {
			t.Errorf("%+v, %v", stats.Instances, err)
		}
		time.Sleep(5 * time.Second)
		if stats, err = b.op.Stats(t.Context()); err != nil || stats.Groups[0].BrokerBacklog != nil {
			t.Errorf("while the broker hangs: %+v, %v", stats.Groups, err)
		}
	})
}
