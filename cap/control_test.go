package cap_test

import (
	"context"
	"errors"
	"fmt"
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
