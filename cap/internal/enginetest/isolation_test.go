package enginetest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// TestSlowGroupHoldsUpNoOther: a topic whose consumers are slow, with a backlog
// over the whole window, does not hold up the messages of another.
func TestSlowGroupHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]time.Duration{"slow": time.Second, "hung": 24 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				end := make(chan struct{})
				quick := testrig.NewJournal()
				r := testrig.Running(t, cap.Options{Concurrency: 2},
					subscribe.To("slow", func(context.Context, string) error {
						select {
						case <-time.After(limit):
						case <-end:
						}
						return nil
					}, subscribe.Group("slow")),
					subscribe.To("quick", quick.Handler, subscribe.Group("quick")))
				for i := range 6000 {
					if err := r.Publish(t.Context(), cap.NoTx, "slow", fmt.Sprint(i)); err != nil {
						t.Fatal(err)
					}
				}
				testrig.Elapse(5 * time.Second)
				begun := time.Now()
				for i := range 10 {
					if err := r.Publish(t.Context(), cap.NoTx, "quick", fmt.Sprint(i)); err != nil {
						t.Fatal(err)
					}
				}
				for time.Since(begun) < time.Hour && len(quick.All()) < 10 {
					testrig.Elapse(100 * time.Millisecond)
				}
				if took := time.Since(begun); took > 2*time.Second {
					t.Errorf("%d of 10 messages of the other topic were handled after %s", len(quick.All()), took)
				}
				close(end)
			})
		})
	}
}

// TestPendingCallbacksDelayNoRetry: far more messages fail permanently than callbacks can
// be made for, and wait, due, in the table; another one of the same subscription has
// its next attempt in time all the same.
func TestPendingCallbacksDelayNoRetry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var again time.Time
		callbacks := 0
		base := testrig.New(t, cap.Options{})
		r := base.Again(t, cap.Options{
			Storage: slowStore(base.Store, 20*time.Millisecond), BatchSize: 10,
			FailedThresholdCallback: func(context.Context, cap.FailedInfo) { callbacks++; testrig.Pause(200 * time.Millisecond) },
		}, subscribe.To("t", func(ctx context.Context, s string) error {
			if s == "bad" {
				return subscribe.Reject(errors.New("no"))
			}
			if info, _ := cap.InfoFromContext(ctx); info.Attempt == 2 {
				again = time.Now()
				return nil
			}
			return subscribe.RetryAfter(10*time.Second, errors.New("later"))
		}, subscribe.Concurrency(20))).Started(t)
		for range 1000 {
			if err := r.Publish(t.Context(), cap.NoTx, "t", "bad"); err != nil {
				t.Fatal(err)
			}
		}
		testrig.Elapse(10 * time.Second)
		begun, before := time.Now(), callbacks
		if err := r.Publish(t.Context(), cap.NoTx, "t", "good"); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(20 * time.Second)
		if d := again.Sub(begun); d < 10*time.Second || d > 12*time.Second {
			t.Errorf("the second attempt came after %s, want 10 s", d)
		}
		if n := callbacks - before; n < 90 {
			t.Errorf("%d callbacks in 20 s, want 100", n)
		}
	})
}

func TestAnUnstorableMessageBlocksNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r, f := testrig.New(t, cap.Options{}).WithFaults(t, cap.Options{Concurrency: 1}, subscribe.To("t", j.Handler))
		f.Set(storage.ErrUnstorable, `Accept "bad"`)
		r.Started(t)
		for _, body := range []string{"a", "bad", "b", "c"} {
			testrig.MustDo(t, r.Queue.InjectTo("test.v1", &transport.Message{ID: body, Topic: "t", Body: []byte(strconv.Quote(body))}))
		}
		testrig.Elapse(45 * time.Second)
		publishAll(t, r, "t", "d")
		testrig.Elapse(time.Second)
		j.Want(t, "a", "b", "c", "d")
		testrig.WantHealth(t, "while it is refused", r.Health(t.Context()), false, true, true, "message bad")
		f.Clear()
		testrig.Elapse(time.Minute)
		j.Want(t, "a", "b", "c", "d", "bad")
		testrig.WantHealth(t, "afterwards", r.Health(t.Context()), true, true, true)
	})
}

func TestADamagedInboxRowFailsWithoutRunningItsHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		r.AddUnmatched(t, "not JSON", `"m"`)
		testrig.Elapse(10 * time.Second)
		j.Want(t)
		if rec := r.Row(t, storage.Inbox); rec.State() != storage.StateFailed || !strings.Contains(rec.LastError, "stored headers") {
			t.Errorf("the row is %s: %s", rec.State(), rec.LastError)
		}
	})
}

// probedTx does not announce its end, like a *sql.Tx.
type probedTx struct {
	storage.Writer

	ended func() bool
}

func (tx *probedTx) Ended() bool { return tx.ended() }
func (tx *probedTx) TxKey() any  { return tx }

// Asking a cancelled *sql.Tx whether it has ended blocks while its statement runs.
func TestBlockedTransactionsDelayNoOtherMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, base, statement := testrig.NewJournal(), testrig.New(t, cap.Options{}), make(chan struct{})
		defer close(statement)
		store := faultstore.Wrap(base.Store, faultstore.Hooks{Bind: func(tx any) (storage.Writer, error) { return tx.(*probedTx), nil }})
		r := base.Again(t, cap.Options{Storage: store}, subscribe.To("t", j.Handler)).Started(t)
		synctest.Wait()
		for range 100 {
			blocked := &probedTx{r.BeginTx(t.Context(), t), func() bool { <-statement; return true }}
			testrig.MustDo(t, r.Publish(t.Context(), blocked, "t", "cancelled"))
		}
		var committed atomic.Bool
		tx := r.BeginTx(t.Context(), t)
		testrig.MustDo(t, r.Publish(t.Context(), &probedTx{tx, committed.Load}, "t", "committed"))
		testrig.Elapse(time.Millisecond)
		testrig.MustDo(t, tx.Commit())
		committed.Store(true)
		testrig.Elapse(10 * time.Millisecond)
		j.Want(t, "committed")
		testrig.MustDo(t, r.Stop(t.Context()))
	})
}
