package cap_test

import (
	"context"
	"errors"
	"fmt"
	"math"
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
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func (r *rig) wantAudited(t *testing.T, a operator.Action, m *operator.Message) {
	t.Helper()
	log, err := r.op(t).Audit(t.Context(), "", 1)
	mustDo(t, err)
	if len(log) != 1 || log[0].Action != a || !strings.Contains(log[0].Target, m.MessageID) || strings.Contains(log[0].Target, m.ID) {
		t.Errorf("the audit log has %+v, want %s of message %s", log, a, m.MessageID)
	}
}

func TestRunNowStartsAKeyOnAnyInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, all := newJournal(), names("m", 15)
		var fixed atomic.Bool
		sub := subscribe.To("t", func(ctx context.Context, s string) error {
			if !fixed.Load() {
				return errInjected
			}
			return j.handler(ctx, s)
		}, subscribe.Ordered(), subscribe.RetryBackoff(func(int) time.Duration { return 10 * time.Minute }))
		r := running(t, cap.Options{}, sub)
		r.again(t, cap.Options{}, sub).start(t)
		r.publishWithKey(t, "k", all...)
		elapse(time.Second)
		fixed.Store(true)
		tool, rows := r.again(t, cap.Options{}), r.messages(t, operator.Received) // it wakes neither instance
		res, err := tool.op(t).RunNow(t.Context(), operator.Received, rows[0].ID, rows[1].ID)
		if err != nil || res.Done != 1 || res.AlreadyDue != 1 || res.Err() != nil {
			t.Fatalf("RunNow returned %+v, %v", res, err)
		}
		elapse(3 * time.Second)
		j.want(t, all...)
	})
}

func TestGivenUpAttemptCannotCommitAndIsNotDoubled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		started, committed, release := newJournal(), newJournal(), make(chan struct{})
		sub := subscribe.To("t", func(ctx context.Context, s string) error {
			started.add(s)
			defer func() { <-release }()
			return committed.onCommit(ctx, s)
		}, subscribe.Ordered())
		opts := cap.Options{FailedThresholdCallback: func(context.Context, gocap.FailedInfo) { t.Error("the failure callback was called") }}
		r := running(t, opts, sub)
		r.again(t, opts, sub).start(t)
		r.publishWithKey(t, "k", "1", "2")
		elapse(time.Minute)
		head := r.messages(t, operator.Received)[0]
		act(t, r.op(t).GiveUp, operator.Received, head.ID)
		r.wantAudited(t, operator.ActionGiveUp, head)
		if res, _ := r.op(t).Retry(t.Context(), operator.Received, head.ID); !errors.Is(res.Err(), operator.ErrInWork) {
			t.Errorf("Retry beside the attempt returned %+v", res)
		}
		elapse(time.Minute)
		started.want(t, "1")
		close(release)
		elapse(3 * time.Second)
		committed.want(t, "2")
		act(t, r.op(t).Retry, operator.Received, head.ID)
		elapse(3 * time.Second)
		committed.want(t, "2", "1")
	})
}

func TestWithdrawnMessageInMemoryDoesNotStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, release := newJournal(), make(chan struct{})
		// Without sharing, they all wait in memory.
		r := running(t, cap.Options{Concurrency: 1, UseStorageLock: true}, subscribe.To("t", j.blocking(release)))
		r.publishWithKey(t, "k", "running", "given up", "erased", "kept")
		elapse(time.Second)
		rows := r.messages(t, operator.Received)
		act(t, r.op(t).GiveUp, operator.Received, rows[1].ID)
		act(t, r.op(t).Erase, operator.Received, rows[2].ID)
		close(release)
		elapse(3 * time.Second)
		j.want(t, "running", "kept")
		act(t, r.op(t).Retry, operator.Received, rows[1].ID)
		elapse(time.Second)
		j.want(t, "running", "kept", "given up")
	})
}

func TestWithdrawnMessageLeavesItsGatheringBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.ToBatch("t", j.batches, subscribe.Batch(10, 5*time.Second)))
		r.publishWithKey(t, "k", "1", "2", "3")
		elapse(time.Second)
		act(t, r.op(t).GiveUp, operator.Received, r.messages(t, operator.Received)[1].ID)
		elapse(10 * time.Second)
		j.want(t, "1 3")
	})
}

// gatedSender blocks every Send until release is closed.
type gatedSender struct {
	*memqueue.Queue

	release chan struct{}
}

func (s gatedSender) Send(ctx context.Context, msgs []*transport.Message) []error {
	<-s.release
	return s.Queue.Send(ctx, msgs)
}

func TestWithdrawnMessageInMemoryIsNotSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, all := newJournal(), names("m", 8)
		r := newRig(t, cap.Options{})
		sender := gatedSender{r.queue, make(chan struct{})}
		r = r.again(t, cap.Options{Transport: sender}, subscribe.To("t", j.handler)).start(t)
		for _, body := range all { // more than a topic may have on the wire
			mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body))
			elapse(10 * time.Millisecond)
		}
		act(t, r.op(t).Erase, operator.Published, r.messages(t, operator.Published)[7].ID)
		close(sender.release)
		elapse(3 * time.Second)
		if got := j.sorted(); fmt.Sprint(got) != fmt.Sprint(all[:7]) {
			t.Errorf("handled %q", got)
		}
	})
}

func TestMessagesInMemoryAreRecheckedRarely(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int32
		store := faultstore.Wrap(newStore(), faultstore.Hooks{List: func(_ context.Context, f operator.Filter, _ storage.Page) (storage.Listing, error) {
			if len(f.IDs) > 0 {
				checks.Add(1)
			}
			return storage.Listing{}, errInjected
		}})
		j := newJournal()
		r := running(t, cap.Options{Storage: store, Concurrency: 1, UseStorageLock: true}, subscribe.To("t", j.taking(50*time.Millisecond)))
		r.publishWithKey(t, "k", names("quick", 5)...)
		elapse(time.Second)
		if n := checks.Load(); n != 0 {
			t.Errorf("%d checks for messages that hardly waited", n)
		}
		r.publishWithKey(t, "k", names("queued", 40)...)
		elapse(3 * time.Second)
		if n, handled := checks.Load(), len(j.all()); n == 0 || n > 4 || handled != 45 {
			t.Errorf("%d failing checks in 2 s, and %d messages were handled", n, handled)
		}
	})
}

func TestErasedMessageLeavesOnlyItsIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{ImmediateRetries: -1}, subscribe.To("t", func(_ context.Context, s string) error {
			j.add(s)
			return errors.New("no account for " + s)
		}, subscribe.Ordered()))
		r.publishWithKey(t, "secret key", "secret body")
		elapse(time.Second)
		m, op := r.messages(t, operator.Received)[0], r.op(t)
		act(t, op.Erase, operator.Received, m.ID)
		r.wantAudited(t, operator.ActionErase, m)
		mustDo(t, r.queue.Send(t.Context(), r.queue.Sent())[0])
		elapse(5 * time.Minute)
		j.want(t, "secret body")
		rows := r.messages(t, operator.Received)
		attempts, err := op.Attempts(t.Context(), m)
		mustDo(t, err)
		if text := fmt.Sprintf("%+v %s %+v", *rows[0], rows[0].Body, attempts); len(rows) != 1 || !rows[0].Erased || rows[0].MessageID != m.MessageID || strings.Contains(text, "secret") {
			t.Errorf("%d rows, the first of which is %s", len(rows), text)
		}
		if res, _ := op.Retry(t.Context(), operator.Received, m.ID); !errors.Is(res.Err(), operator.ErrErased) {
			t.Errorf("Retry returned %+v", res)
		}
	})
}

func TestBulkChangeReleasesAKeyLast(t *testing.T) {
	t.Parallel()
	all := operator.Filter{Box: operator.Received, Key: "k"}
	for name, change := range map[string]func(context.Context, *operator.Operator, []string) (operator.Result, error){
		"give up matches": func(ctx context.Context, op *operator.Operator, _ []string) (operator.Result, error) {
			return op.GiveUpMatching(ctx, all, operator.Bulk{})
		},
		"erase matches": func(ctx context.Context, op *operator.Operator, ids []string) (operator.Result, error) {
			return op.EraseMatching(ctx, all, operator.Bulk{Most: len(ids)})
		},
		"give up ids": func(ctx context.Context, op *operator.Operator, ids []string) (operator.Result, error) {
			return op.GiveUp(ctx, operator.Received, ids...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := newLedger()
				r := running(t, cap.Options{}, l.subscription())
				r.publishWithKey(t, "k", append([]string{"bad"}, names("m", storage.MaxPage+10)...)...)
				elapse(time.Minute)
				slow := faultstore.Wrap(r.store, faultstore.Hooks{Control: func(ctx context.Context, a storage.Action, f storage.Filter, keep time.Duration) ([]storage.ID, error) {
					time.Sleep(3 * time.Second)
					return r.store.Control(ctx, a, f, keep)
				}})
				op, err := operator.New(slow, operator.Config{})
				mustDo(t, err)
				var ids []string
				for p := (operator.Page{Oldest: true}); len(ids) == 0 || p.After != ""; {
					page, err := op.List(t.Context(), all, p)
					mustDo(t, err)
					for _, m := range page.Messages {
						ids = append(ids, m.ID)
					}
					p.After = page.Next
				}
				if res, err := change(t.Context(), op, ids); err != nil || res.Done != len(ids) || res.Refused != 0 {
					t.Errorf("%d of %d are done and %d refused: %v", res.Done, len(ids), res.Refused, err)
				}
				r.publishWithKey(t, "k", "later")
				elapse(time.Minute)
				if got := l.all(); len(got) != 1 {
					t.Errorf("%d messages were handled, want only the later one", len(got))
				}
			})
		})
	}
}

func TestLongestWaitIsNoHold(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]error{"snooze": subscribe.Snooze(math.MaxInt64), "retry": subscribe.RetryAfter(math.MaxInt64, errInjected)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := newJournal()
				opts := cap.Options{FailedThresholdCallback: func(context.Context, gocap.FailedInfo) { t.Error("the failure callback was called") }}
				r := running(t, opts, subscribe.To("t", func(_ context.Context, s string) error {
					j.add(s)
					return result
				}, subscribe.Ordered()))
				r.publishWithKey(t, "k", "1")
				elapse(time.Minute)
				j.want(t, "1")
				act(t, r.op(t).RunNow, operator.Received, r.messages(t, operator.Received)[0].ID)
				elapse(time.Minute)
				j.want(t, "1", "1")
			})
		})
	}
}

// refusingSender fails every message, and quotes its body.
type refusingSender struct{ *memqueue.Queue }

func (refusingSender) Send(_ context.Context, msgs []*transport.Message) (errs []error) {
	for _, m := range msgs {
		errs = append(errs, errors.New(string(m.Body)))
	}
	return errs
}

func TestStallEndsWhenItsMessagesAreErased(t *testing.T) {
	t.Parallel()
	for _, box := range []operator.Box{operator.Received, operator.Published} {
		t.Run(box.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, opts := newRig(t, cap.Options{}), cap.Options{FailedRetryInterval: time.Hour}
				if box == operator.Published {
					opts.Transport = refusingSender{r.queue}
				}
				r = r.again(t, opts, subscribe.To("t", func(context.Context, string) error { return errors.New("secret") })).start(t)
				r.publishWithKey(t, "k", "1")
				r.publishWithKey(t, "l", "2")
				elapse(20 * time.Minute)
				for _, m := range r.messages(t, box) {
					if h := r.Health(t.Context()); len(h.Stalls) != 1 {
						t.Fatalf("while a message is retried, the stalls are %+v", h.Stalls)
					}
					act(t, r.op(t).Erase, box, m.ID)
					elapse(2 * time.Minute)
				}
				instances, err := r.op(t).Instances(t.Context())
				mustDo(t, err)
				if h := r.Health(t.Context()); !h.OK || len(instances[0].Problems) > 0 {
					t.Errorf("Health has the reasons %q, and the instance reports %q", h.Reasons, instances[0].Problems)
				}
			})
		})
	}
}

func TestStallForgetsTheErrorOfAnErasedMessage(t *testing.T) {
	t.Parallel()
	for _, box := range []operator.Box{operator.Received, operator.Published} {
		t.Run(box.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, opts := newRig(t, cap.Options{}), cap.Options{FailedRetryInterval: time.Hour}
				if box == operator.Published {
					opts.Transport = refusingSender{r.queue}
				}
				r = r.again(t, opts, subscribe.To("t", func(_ context.Context, s string) error { return errors.New(s) })).start(t)
				r.publishWithKey(t, "k", "other")
				elapse(time.Minute)
				r.publishWithKey(t, "l", "secret")
				elapse(20 * time.Minute)
				act(t, r.op(t).Erase, box, r.messages(t, box)[1].ID)
				elapse(time.Minute)
				instances, err := r.op(t).Instances(t.Context())
				mustDo(t, err)
				h := r.Health(t.Context())
				if text := fmt.Sprintf("%+v %q", h, instances[0].Problems); len(h.Stalls) != 1 || strings.Contains(text, "secret") {
					t.Errorf("Health and the instance report %s", text)
				}
			})
		})
	}
}

func TestAttemptsDoNotOutliveAHeldMessage(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"given up", "moved"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := newLedger()
				r := running(t, cap.Options{FailedMessageExpiredAfter: time.Hour, SucceedMessageExpiredAfter: time.Hour}, l.subscription())
				r.publishWithKey(t, "k", "bad")
				elapse(time.Minute)
				m := r.held(t)
				mustDo(t, r.Stop(t.Context()))
				want := func(n int) {
					t.Helper()
					if attempts, err := r.op(t).Attempts(t.Context(), m); err != nil || len(attempts) != n {
						t.Fatalf("the attempts are %+v, %v; want %d", attempts, err, n)
					}
				}
				if how == "moved" {
					r.again(t, cap.Options{}, l.subscription(subscribe.Name("new"))).start(t)
					elapse(time.Minute)
				} else {
					act(t, r.op(t).GiveUp, operator.Received, m.ID)
					want(1)
					elapse(3 * time.Hour)
				}
				want(0)
			})
		})
	}
}
