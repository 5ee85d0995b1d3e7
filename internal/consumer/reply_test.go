package consumer_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// TestReplyWithoutTransactionCostsNoAttempt: it is the database's business.
func TestReplyWithoutTransactionCostsNoAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var begins outage
		begins.on.Store(true)
		sent := 0
		r := testrig.New(t, testrig.Shared{}, func(c *testrig.Config) {
			testrig.Replying(func(ctx context.Context, _ attempt.Outgoing) error {
				_, err := storage.TxFromContext(ctx)
				if err == nil {
					sent++
				}
				return err
			})(c)
			c.Storage, c.Policy.Count = begins.wrap(c.Storage, errLost, "Begin"), 1
		}, subscribe.Reply("t", func(context.Context, string) (int, error) { return 1, nil })).Start()
		if err := r.Queue.Send(t.Context(), []*transport.Message{{ID: "1", Topic: "t", Body: []byte(`""`), Headers: testrig.Wanting("a")}})[0]; err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Minute)
		if rec := r.Record(); rec.Retries != 0 || rec.Final || sent != 0 {
			t.Errorf("row with %d failed attempts, %q; %d answers", rec.Retries, rec.LastError, sent)
		}
		begins.on.Store(false)
		testrig.Elapse(10 * time.Second)
		if rec := r.Record(); rec.Status != storage.Succeeded || rec.Retries != 0 || sent != 1 {
			t.Errorf("row %v with %d failed attempts; %d answers", rec.Status, rec.Retries, sent)
		}
	})
}

// TestAReplacedContextIsFoundBeforeTheWork: the answer would be lost.
func TestAReplacedContextIsFoundBeforeTheWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		r := testrig.Running(t, func(c *testrig.Config) { c.Policy.Count = 1 },
			subscribe.Reply("t", func(context.Context, string) (int, error) { runs++; return 1, nil },
				subscribe.With(func(next subscribe.Handler) subscribe.Handler {
					return subscribe.HandlerFunc(func(_ context.Context, m *transport.Message) error {
						return next.Handle(t.Context(), m) //nolint:contextcheck // the fault
					})
				})))
		r.Send("t", "1", `""`)
		testrig.Elapse(time.Minute)
		if rec := r.Record(); runs != 0 || !rec.Final || !strings.Contains(rec.LastError, "replaced the handler's context") {
			t.Errorf("%d runs, %q", runs, rec.LastError)
		}
	})
}
