package enginetest

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// TestReplyTopicMustBeAllowed: what it must not have, it gets before any
// work is done.
func TestReplyTopicMustBeAllowed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var runs, callbacks atomic.Int64
		opts := cap.Options{
			AllowedReplyTopics: []string{"quote.*", "exact"}, TopicNamePrefix: "shop",
			FailedThresholdCallback: func(context.Context, cap.FailedInfo) { callbacks.Add(1) },
		}
		sub := subscribe.Reply("ask", func(context.Context, string) (int64, error) { return runs.Add(1), nil })
		r := testrig.Running(t, opts, sub)
		for i, to := range []string{"account.credit", "quote.a.b", "quote.#", "exact.no", "shop.exact", "quote." + strings.Repeat("x", 250), "quote.\x00"} {
			ask(t, r, "shop.ask", fmt.Sprint("bad", i), map[string]string{transport.HeaderReplyTo: to})
		}
		testrig.Elapse(testenv.Sized(time.Hour, 5*time.Minute))
		if runs.Load() != 0 || callbacks.Load() != 7 || len(r.Store.Records(storage.Outbox)) != 0 {
			t.Errorf("%d runs, %d callbacks, outbox %v", runs.Load(), callbacks.Load(), r.Store.Records(storage.Outbox))
		}
		// Odd numbers and ids are no reason not to answer.
		for i, seq := range []string{"-3", "many", fmt.Sprint(math.MaxInt64), "99999999999999999999", "7"} {
			ask(t, r, "shop.ask", fmt.Sprint("odd\x00", i), map[string]string{transport.HeaderReplyTo: "exact", transport.HeaderCorrelation: seq, "traceparent": "00-a\x00", "tracestate": "s"})
		}
		testrig.Elapse(testenv.Sized(time.Hour, 5*time.Minute))
		var got []string
		for _, m := range answersOf(r, "shop.exact") {
			got = append(got, m.Headers[transport.HeaderCorrelation]+m.Headers["traceparent"]+m.Headers["tracestate"])
		}
		if slices.Sort(got); fmt.Sprint(got) != "[1s 1s 1s 1s 8s]" {
			t.Errorf("answers %v", got)
		}
	})
}

// TestRefusedMessageGetsReplyAfterFix: the operator requeues it.
func TestRefusedMessageGetsReplyAfterFix(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sub := subscribe.Reply("ask", func(context.Context, string) (int, error) { return 1, nil })
		r := testrig.New(t, cap.Options{AllowedReplyTopics: []string{""}}, sub) // none
		if err := r.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		ask(t, r, "ask", "1", map[string]string{transport.HeaderReplyTo: "answer"})
		testrig.Elapse(time.Minute)
		rec := r.Row(t, storage.Inbox)
		if rec.Status != storage.Failed || rec.Retries != 1 || !strings.Contains(rec.LastError, `"answer", which Options.AllowedReplyTopics does not allow`) {
			t.Errorf("row %v with %d attempts: %s", rec.Status, rec.Retries, rec.LastError)
		}
		if err := r.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		r = r.Again(t, cap.Options{AllowedReplyTopics: []string{"answer"}}, sub).Started(t)
		op, err := r.Operator()
		if err != nil {
			t.Fatal(err)
		}
		// What succeeded is answered anew when it is requeued, too: it is handled anew.
		for n := 1; n <= 2; n++ {
			if _, err := op.Requeue(t.Context(), operator.Received, rec.ID.String()); err != nil {
				t.Fatal(err)
			}
			testrig.Elapse(time.Minute)
			if got := answersOf(r, "answer"); len(got) != n {
				t.Errorf("after %d requeues: answers %v", n, got)
			}
		}
	})
}
