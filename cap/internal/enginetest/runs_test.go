package enginetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// pipelining is a queue with Traits.PipelinesKeys.
type pipelining struct {
	*memqueue.Queue

	sends *atomic.Int64
}

func (p pipelining) Traits() transport.Traits {
	t := p.Queue.Traits()
	t.PipelinesKeys = true
	return t
}

func (p pipelining) Send(ctx context.Context, msgs []*transport.Message) (errs []error) {
	p.sends.Add(1)
	failed := map[string]error{}
	for _, m := range msgs {
		key := m.Headers[transport.HeaderKey]
		if failed[key] == nil {
			failed[key] = p.Queue.Send(ctx, []*transport.Message{m})[0]
		}
		errs = append(errs, failed[key])
	}
	return errs
}

func TestRunIsRecordedOnce(t *testing.T) {
	t.Parallel()
	for _, pipelined := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			j, queue := testrig.NewJournal(), testrig.NewQueue()
			var writes, sends atomic.Int64
			opts := cap.Options{KeyRun: 100, Transport: queue, Storage: faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{
				Before: func(_ context.Context, c faultstore.Call) error {
					if c.Method == "Settle" && c.Box == storage.Outbox {
						writes.Add(1)
					}
					return nil
				},
			})}
			if pipelined {
				opts.Transport = pipelining{queue, &sends}
			}
			r := testrig.Running(t, opts, subscribe.To("t", j.Handler, subscribe.Ordered()))
			testrig.Elapse(100 * time.Millisecond)
			testrig.PublishNumbers(t, r, "t", 300, 1)
			testrig.Elapse(5 * time.Second)
			if testrig.WantNumbers(t, j, 300, 1); writes.Load() > 4 || sends.Load() > 4 {
				t.Errorf("%d writes and %d pipelined sends for 3 runs", writes.Load(), sends.Load())
			}
		})
	}
}

// confirmingEach is a pipelining queue that has to confirm each message.
type confirmingEach struct{ pipelining }

func (confirmingEach) KeyRunLimit(*transport.Message) int { return 1 }

func (c confirmingEach) Send(ctx context.Context, msgs []*transport.Message) []error {
	lengths, longest := map[string]int{}, 0
	for _, m := range msgs {
		lengths[m.Headers[transport.HeaderKey]]++
		longest = max(longest, lengths[m.Headers[transport.HeaderKey]])
	}
	testrig.Pause(time.Duration(longest) * 20 * time.Millisecond)
	return c.pipelining.Send(ctx, msgs)
}

func TestKeyRunsThatAreConfirmedOneByOneDelayNoOtherKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		busy, quiet := testrig.NewJournal(), testrig.NewJournal()
		r := testrig.Running(t, cap.Options{KeyRun: 100, Transport: confirmingEach{pipelining{testrig.NewQueue(), new(atomic.Int64)}}},
			subscribe.To("t", func(ctx context.Context, body string) error {
				if body == "quiet" {
					return quiet.Handler(ctx, body)
				}
				return busy.Handler(ctx, body)
			}, subscribe.Ordered()))
		testrig.PublishNumbers(t, r, "t", 800, 8)
		testrig.Elapse(500 * time.Millisecond)
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "quiet", cap.WithKey("quiet")))
		testrig.Elapse(200 * time.Millisecond)
		quiet.Want(t, "quiet")
		testrig.Elapse(4 * time.Second)
		testrig.WantNumbers(t, busy, 800, 8)
	})
}

// The next key run is in memory by then, and the last row of the current one has succeeded.
func TestKeyRunInMemoryWaitsForARowWhoseSuccessWasNotStored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var recorded atomic.Int64
		r := testrig.Running(t, cap.Options{KeyRun: 3, Storage: faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{
			Settle: func(ctx context.Context, m faultstore.Member, outcomes []storage.Outcome) ([]storage.ID, error) {
				if m.Instance.Box != storage.Outbox || recorded.Add(1) != 2 {
					return m.Settle(ctx, outcomes...)
				}
				lost, err := m.Settle(ctx, outcomes[1:]...)
				return append(lost, outcomes[0].ID), err
			},
		})}, subscribe.To("t", testrig.NewJournal().Handler))
		testrig.Elapse(100 * time.Millisecond)
		testrig.PublishNumbers(t, r, "t", 12, 1)
		testrig.Elapse(5 * time.Second)
		var sent []string
		for _, m := range r.Queue.Sent() {
			sent = append(sent, strings.Trim(string(m.Body), `"`))
		}
		if got, want := strings.Join(sent, " "), "0 1 2 3 4 5 3 6 7 8 9 10 11"; got != want {
			t.Errorf("sent %s, want %s", got, want)
		}
	})
}

// Rows behind a slow key run would expire in memory, and each poll would read them again.
func TestSlowKeyRunsAreNotReadAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var read, handled atomic.Int64
		store := faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{
			Due: func(ctx context.Context, m faultstore.Member, q storage.Query) ([]*storage.Record, time.Duration, error) {
				recs, next, err := m.Due(ctx, q)
				if m.Instance.Box == storage.Inbox {
					read.Add(int64(len(recs)))
				}
				return recs, next, err
			},
		})
		r := testrig.Running(t, cap.Options{Storage: store, UseStorageLock: true}, subscribe.ToBatch("t", func(_ context.Context, bodies []string) error {
			testrig.Pause(300 * time.Millisecond)
			handled.Add(int64(len(bodies)))
			return nil
		}, subscribe.Ordered(), subscribe.Batch(5, time.Millisecond)))
		testrig.PublishNumbers(t, r, "t", 300, 1)
		if testrig.Elapse(time.Minute); handled.Load() != 300 || read.Load() > 450 {
			t.Errorf("%d of 300 rows were handled, and %d were read", handled.Load(), read.Load())
		}
	})
}

// luck makes decisions from a seed, for several goroutines.
type luck struct {
	mu  sync.Mutex
	rng *rand.Rand
}

func (l *luck) oneIn(n int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rng.IntN(n) == 0
}

// flakyBatches fails in every way now and then. It applies each message that it does not name.
func flakyBatches(l *luck, j *testrig.Journal, keys int, inTx bool) func(context.Context, []string) error {
	return func(ctx context.Context, batch []string) error {
		testrig.Pause(time.Millisecond)
		switch {
		case l.oneIn(10):
			return errors.New("unlucky")
		case l.oneIn(20):
			return subscribe.Snooze(10 * time.Millisecond)
		}
		failed, stopped, applied := subscribe.BatchErrors{}, map[int]bool{}, []string(nil)
		for i, s := range batch {
			n, _ := strconv.Atoi(s)
			if l.oneIn(30) {
				failed[i], stopped[n%keys] = errors.New("unlucky"), true
			}
			if inTx || !stopped[n%keys] {
				applied = append(applied, s)
			}
		}
		if inTx {
			failed[len(batch)] = j.OnCommit(ctx, applied...)
			return failed
		}
		for _, s := range applied {
			j.Add(s)
		}
		return failed
	}
}

func TestRunsAndBatchesKeepTheOrderThroughFailures(t *testing.T) {
	t.Parallel()
	total := testenv.Sized(300, 150)
	for seed := range 12 {
		keys, inTx, pipelined := 1+seed%3*2, seed%2 == 0, seed%4 < 2
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, j, queue := &luck{rng: rand.New(rand.NewPCG(uint64(seed), 0))}, testrig.NewJournal(), testrig.NewQueue() //nolint:gosec // seeded on purpose
				refusals := []error{transport.ErrRejected, transport.ErrBusy, transport.ErrUnavailable}
				queue.SetFaults(memqueue.Faults{Refuse: func(*transport.Message) error {
					if i := slices.IndexFunc(refusals, func(error) bool { return l.oneIn(60) }); i >= 0 {
						return refusals[i]
					}
					return nil
				}})
				opts := cap.Options{KeyRun: 20, Transport: queue, FailedRetryCount: 1000, FailedRetryInterval: 50 * time.Millisecond}
				if pipelined {
					opts.Transport = pipelining{queue, new(atomic.Int64)}
				}
				sub := subscribe.ToBatch("t.*", flakyBatches(l, j, keys, inTx), subscribe.Ordered(), subscribe.Batch(16, time.Millisecond))
				r := testrig.Running(t, opts, sub)
				other := r.Again(t, opts, sub).Started(t)
				for i := range total {
					topic := []string{"t.a", "t.b"}[i/7%2]
					testrig.MustDo(t, []*testrig.Rig{r, other}[i/50%2].Publish(t.Context(), cap.NoTx, topic, strconv.Itoa(i), cap.WithKey(strconv.Itoa(i%keys))))
				}
				testrig.Elapse(30 * time.Millisecond)
				testrig.MustDo(t, other.Stop(t.Context()))
				for waited := 0; len(j.All()) < total && waited < 3600; waited++ {
					testrig.Elapse(time.Second)
				}
				testrig.WantNumbers(t, j, total, keys)
			})
		})
	}
}

// Any message of the batch that was running may have caused the crash.
func TestMessagesOfACrashedBatchRunAlone(t *testing.T) {
	t.Parallel()
	for _, keys := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			j, store := testrig.NewJournal(), testrig.NewStore()
			sub := subscribe.ToBatch("t", j.Batches, subscribe.Ordered(), subscribe.Batch(3, 0), subscribe.Concurrency(1))
			dead, err := store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
			testrig.MustDo(t, err)
			for i := range 6 {
				id := storage.ID{byte(i + 1)}
				_, err := dead.Accept(t.Context(), &storage.Record{
					ID: id, Version: "v1", Topic: "t", Group: "test", Subscriber: "t", MessageID: id.String(),
					Key: strings.Repeat("k", keys), Body: fmt.Appendf(nil, `"%d"`, i),
				})
				testrig.MustDo(t, err)
			}
			testrig.Running(t, cap.Options{Storage: store}, sub)
			testrig.Elapse(time.Minute)
			wantEntries(t, j, [][]string{{"0", "1", "2", "3", "4", "5"}, {"0", "1", "2", "3 4 5"}}[keys]...)
		})
	}
}
