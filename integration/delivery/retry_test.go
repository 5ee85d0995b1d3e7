package delivery

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// gauge measures how many runs of one key are under way at once.
type gauge struct {
	mu         sync.Mutex
	now        map[string]int
	maxRunning int
}

func (g *gauge) enter(key string) (leave func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.now == nil {
		g.now = map[string]int{}
	}
	g.now[key]++
	g.maxRunning = max(g.maxRunning, g.now[key])
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.now[key]--
	}
}

func (g *gauge) peak() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.maxRunning
}

// TestMessageNeverRunsTwiceAtOnce: two instances retry the same messages with handlers
// that take longer than the wait for a retry; no message is run twice at once.
func TestMessageNeverRunsTwiceAtOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		var runs gauge
		var done harness.Journal
		handler := func(ctx context.Context, id string) error {
			defer runs.enter(id)()
			info, _ := cap.InfoFromContext(ctx)
			if info.Attempt < 3 {
				return harness.ErrRollback // the failures before the round in question
			}
			time.Sleep(60 * time.Millisecond)
			return done.Handle(ctx, id)
		}
		hurry := func(o *cap.Options) {
			o.ImmediateRetries, o.FailedRetryInterval, o.PollInterval = -1, 20*time.Millisecond, 20*time.Millisecond
		}
		one, two := open(harness.WithSubscriptions(harness.Subscribe("t", handler)), hurry), open(harness.WithSubscriptions(harness.Subscribe("t", handler)), hurry)
		var want []string
		for i := range 80 {
			want = append(want, fmt.Sprint(i))
			harness.Must(t, []*harness.Service{one, two}[i%2].Bus.Publish(t.Context(), cap.NoTx, "t", fmt.Sprint(i)))
		}
		harness.WaitIdle(t, one.Store.DB())
		done.Exactly(t, want)
		if n := runs.peak(); n != 1 {
			t.Errorf("%d runs of one message at once", n)
		}
	})
}

// TestForeignErrorHeaderIsAnOrdinaryHeader: a header in which another system carries an error is a
// header like any other; our own error is a column, with the latest text, also
// after a requeue.
func TestForeignErrorHeaderIsAnOrdinaryHeader(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const header = "cap-exception"
	var seen harness.Journal
	s := harness.StartShop(t, harness.SQLitePath(t), harness.WithSubscriptions(harness.Subscribe("t", func(ctx context.Context, m *cap.Message) error {
		info, _ := cap.InfoFromContext(ctx)
		seen.Add(fmt.Sprint(info.Attempt, " ", m.Headers[header]))
		m.Headers[header] = "changed" // of this attempt's copy alone
		switch {
		case m.ID == "fails" || info.Attempt < 3:
			return fmt.Errorf("failure %d", info.Attempt)
		}
		return nil
	}, subscribe.FailedRetryCount(4))))
	for _, id := range []string{"fails", "succeeds"} {
		harness.Must(t, s.Queue.InjectTo("g.v1", &cap.Message{ID: id, Topic: "t", Headers: map[string]string{header: "NullReferenceException-->"}, Body: []byte("1")}))
	}
	testwait.Eventually(t, "both are there", func() bool { return harness.Int(t, s.Store.DB(), "SELECT count(*) FROM cap_received") == 2 })
	harness.WaitIdle(t, s.Store.DB())
	o, err := s.Bus.Operator()
	harness.Must(t, err)
	res, err := o.RequeueMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
	if harness.Must(t, err); res.Done != 1 {
		t.Errorf("%d messages requeued, want the failed one", res.Done)
	}
	harness.WaitIdle(t, s.Store.DB())
	if n := seen.Count("4 NullReferenceException-->"); n != 2 {
		t.Errorf("%d last attempts, want one before and one after the requeue", n)
	}
	for _, line := range seen.Sorted() {
		if !strings.HasSuffix(line, " NullReferenceException-->") {
			t.Errorf("an attempt saw the header as %q", line)
		}
	}
	got := harness.Strings(t, s.Store.DB(), "SELECT message_id||' '||status||' '||retries||' '||last_error FROM cap_received ORDER BY message_id")
	if len(got) != 2 || got[0] != "fails 3 4 failure 4" || !strings.HasPrefix(got[1], "succeeds 2 2 ") {
		t.Errorf("rows %q", got)
	}
	t.Log(got)
}

// spanOf is the key of the caller's span in a context.
type spanOf struct{}

// TestEveryAttemptHasThePublishersTrace: the trace of whoever publishes is
// that of the message, and every attempt has it, also those of another process
// that read it from the table, and what the handler publishes then.
func TestEveryAttemptHasThePublishersTrace(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		const state, baggage = "vendor=x,other=y", "tenant=b%20lue"
		q := memqueue.New(memqueue.Config{})
		var attempts, answers harness.Journal
		seen := func(m *cap.Message) string {
			return strings.Join([]string{m.Headers["traceparent"], m.Headers["tracestate"], m.Headers["baggage"]}, " ")
		}
		change := func(o *cap.Options) {
			o.SendTrace = &processor.Trace{Publish: func(ctx context.Context, m *transport.Message) {
				if span, ok := ctx.Value(spanOf{}).(string); ok {
					m.Headers["traceparent"] = span
				}
			}}
			o.HandleTrace = &subscribe.Trace{Handle: func(ctx context.Context, info subscribe.Info) (context.Context, func(error)) {
				return context.WithValue(ctx, spanOf{}, info.Message.Headers["traceparent"]), nil
			}}
			o.ImmediateRetries = -1
		}
		serve := func(succeed bool) *cap.Bus {
			return harness.NewBus(t, store, q, change, harness.WithSubscriptions(
				harness.Subscribe("asked", func(ctx context.Context, m *cap.Message) error {
					info, _ := cap.InfoFromContext(ctx)
					attempts.Add(fmt.Sprint(min(info.Attempt, 3), " ", seen(m)))
					if !succeed {
						return harness.ErrRollback
					}
					return cap.Publish(ctx, nil, "answered", "x")
				}),
				harness.Subscribe("answered", func(_ context.Context, m *cap.Message) error { answers.Add(seen(m)); return nil })))
		}
		first := serve(false)
		harness.Must(t, testenv.Started(t.Context(), first))
		// Sampled, not sampled, none.
		spans := []string{"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "00-4bf92f3577b34da6a3ce929d0e0e4737-00f067aa0ba902b7-00", ""}
		for _, span := range spans {
			ctx := t.Context()
			if span != "" {
				ctx = context.WithValue(ctx, spanOf{}, span)
			}
			harness.Must(t, first.Publish(ctx, cap.NoTx, "asked", "x", cap.WithHeader("tracestate", state), cap.WithHeader("baggage", baggage)))
		}
		testwait.Eventually(t, "all have failed twice", func() bool {
			return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE retries > 1") == len(spans)
		})
		harness.Must(t, first.Stop(context.WithoutCancel(t.Context())))
		harness.Start(t, serve(true))
		answers.Wait(t, len(spans))
		harness.WaitIdle(t, store.DB())
		var want []string
		for _, span := range spans {
			for attempt := 1; attempt <= 3; attempt++ {
				if line := fmt.Sprint(attempt, " ", span, " ", state, " ", baggage); attempts.Count(line) == 0 {
					t.Errorf("no attempt saw %q; they saw %q", line, attempts.Sorted())
				}
			}
			want = append(want, span+"  ")
		}
		answers.Exactly(t, want)
	})
}
