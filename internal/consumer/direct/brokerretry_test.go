package direct_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func quick() subscribe.Option { return subscribe.BrokerRetry(3, time.Minute) }

func TestWithoutAnInboxAMessageIsAckedWhenItIsHandled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		release := make(chan struct{})
		var info subscribe.Info
		var txErr error
		r := testrig.Running(t, onBroker(b), subscribe.To("t", func(ctx context.Context, _ string) error {
			info, _ = subscribe.InfoFromContext(ctx)
			_, txErr = storage.TxFromContext(ctx)
			<-release
			return nil
		}, quick(), subscribe.Name("n")))
		b.send("t", "1", `"body"`)
		testrig.Elapse(time.Second)
		if acked, _ := b.ended(); len(acked) != 0 || r.Consumer.InWork() != 1 {
			t.Errorf("acked %v while the handler runs, %d in flight", acked, r.Consumer.InWork())
		}
		close(release)
		testrig.Elapse(time.Second)
		if acked, _ := b.ended(); len(acked) != 1 || len(r.Records()) != 0 || r.Consumer.InWork() != 0 {
			t.Errorf("acked %v, %d rows in the inbox, %d in flight", acked, len(r.Records()), r.Consumer.InWork())
		}
		if info.Attempt != 1 || info.Group != "test" || info.Subscriber != "n" || info.Message.ID != "1" {
			t.Errorf("info %+v", info)
		}
		if !errors.Is(txErr, storage.ErrNoTx) || !strings.Contains(txErr.Error(), "no inbox") {
			t.Errorf("inbox transaction: %v", txErr)
		}
	})
}

func TestTheBrokerTriesAgainAndParks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var at []time.Duration
		var attempts []int
		begun := time.Now()
		r := testrig.Running(t, onBroker(b), subscribe.To("t", func(ctx context.Context, m *transport.Message) error {
			info, _ := subscribe.InfoFromContext(ctx)
			at, attempts = append(at, time.Since(begun)), append(attempts, info.Attempt)
			m.Topic, m.Body = "changed", nil // its own copy
			return errors.New("no such product")
		}, quick()))
		b.send("t", "1", `"body"`)
		testrig.Elapse(time.Hour)
		if fmt.Sprint(at, attempts) != "[0s 1m0s 2m0s] [1 2 3]" {
			t.Errorf("attempts %v at %v", attempts, at)
		}
		_, parked := b.ended()
		if len(parked) != 1 || parked[0].reason != "no such product" || string(parked[0].msg.Body) != `"body"` {
			t.Errorf("parked %+v", parked)
		}
		calls := r.Callbacks()
		if len(calls) != 1 || calls[0].Record.Retries != 3 || calls[0].Record.LastError != "no such product" || calls[0].Message.Topic != "t" {
			t.Errorf("callbacks %+v", calls)
		}
		if len(r.Records()) != 0 {
			t.Errorf("%d rows in the inbox", len(r.Records()))
		}
	})
}

func TestWithoutAnInboxHowAnAttemptEnds(t *testing.T) {
	t.Parallel()
	cause := errors.New("cause")
	for name, c := range map[string]struct {
		handler  func(ctx context.Context) error
		body     string
		attempts int // until it is parked
		reason   string
	}{
		"reject":      {func(context.Context) error { return subscribe.Reject(cause) }, `""`, 1, "cause"},
		"undecodable": {nil, `{`, 0, "cannot be decoded"},
		"panic":       {func(context.Context) error { panic("ouch") }, `""`, 3, "panicked: ouch"},
		"goexit":      {func(context.Context) error { runtime.Goexit(); return nil }, `""`, 3, "Goexit"},
		"retry after": {func(context.Context) error { return subscribe.RetryAfter(time.Hour, cause) }, `""`, 3, "cause"},
		"timeout":     {func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, `""`, 3, "longer than 5s"},
		"wrapped":     {func(context.Context) error { return fmt.Errorf("stock: %w", subscribe.Reject(cause)) }, `""`, 1, "stock: cause"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := newRetryBroker()
				runs := 0
				r := testrig.Running(t, onBroker(b), subscribe.To("t", func(ctx context.Context, _ string) error {
					runs++
					return c.handler(ctx)
				}, quick(), subscribe.Timeout(5*time.Second)))
				b.send("t", "1", c.body)
				testrig.Elapse(10 * time.Minute)
				if _, parked := b.ended(); len(parked) != 1 || !strings.Contains(parked[0].reason, c.reason) || runs != c.attempts {
					t.Errorf("%d runs, parked %+v", runs, parked)
				}
				if calls := r.Callbacks(); len(calls) != 1 || calls[0].Record.Retries != max(1, c.attempts) {
					t.Errorf("callbacks %+v", calls)
				}
			})
		})
	}
}

func TestSnoozeWithoutAnInboxIsNoAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var attempts []int
		testrig.Running(t, onBroker(b), subscribe.To("t", func(ctx context.Context, _ string) error {
			info, _ := subscribe.InfoFromContext(ctx)
			if attempts = append(attempts, info.Attempt); len(attempts) < 6 {
				return subscribe.Snooze(time.Hour) // a minute, that is
			}
			return nil
		}, quick()))
		b.send("t", "1", `""`)
		testrig.Elapse(5*time.Minute + time.Second)
		if acked, _ := b.ended(); len(acked) != 1 || fmt.Sprint(attempts) != "[1 1 1 1 1 1]" {
			t.Errorf("acked %v after attempts %v", acked, attempts)
		}
	})
}

func TestMessageWithoutSubscriptionIsParked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		r := testrig.Running(t, onBroker(b), subscribe.To("t", func(context.Context, string) error { return nil }, quick()))
		b.send("other", "1", `""`)
		b.send("", "2", `""`)
		testrig.Elapse(time.Second)
		if _, parked := b.ended(); len(parked) != 1 || parked[0].msg.ID != "2" {
			t.Errorf("at once parked: %v", parked)
		}
		testrig.Elapse(10 * time.Minute)
		if _, parked := b.ended(); len(parked) != 2 || parked[1].reason != "no subscription takes it" || len(r.Callbacks()) != 2 {
			t.Errorf("parked %v, %d callbacks", parked, len(r.Callbacks()))
		}
	})
}

func TestMessageOfARemovedTopicIsAcked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		r := testrig.Running(t, onBroker(b), subscribe.To("t", func(context.Context, string) error { return nil }, quick()))
		_, err := groupdef.Update(t.Context(), r.Store, "v1", "test", func(g *groupdef.Group) error {
			g.Add(groupdef.Subscription{Name: "removed", Handlers: []groupdef.Handler{{Name: "removed", Topic: "other"}}, BrokerRetry: true})
			g.Remove("removed")
			return groupdef.MarkRemoved(t.Context(), r.Store, g, g.Former)
		})
		if err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(groupdef.MaxAge)
		b.send("other", "1", `""`)
		testrig.Elapse(10 * time.Minute)
		if acked, parked := b.ended(); len(acked) != 1 || len(parked) > 0 || len(r.Store.Records(storage.Inbox)) > 0 {
			t.Errorf("acked %v, parked %v, and stored %v", acked, parked, r.Store.Records(storage.Inbox))
		}
	})
}

func TestFailureThatMissesTheBrokerIsNoAttempt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		b.refuse = errors.New("full")
		runs := 0
		r := testrig.Running(t, onBroker(b), subscribe.To("t", func(ctx context.Context, _ string) error {
			if info, _ := subscribe.InfoFromContext(ctx); info.Attempt != 1 {
				t.Errorf("attempt %d", info.Attempt)
			}
			runs++
			return errors.New("no")
		}, subscribe.BrokerRetry(1, time.Minute)))
		b.send("t", "1", `""`)
		testrig.Elapse(10*time.Second + time.Millisecond)
		if _, parked := b.ended(); len(parked) != 0 || runs != 11 || len(r.Callbacks()) != 0 {
			t.Errorf("parked %v after %d runs, %d callbacks", parked, runs, len(r.Callbacks()))
		}
	})
}

func TestHandleTraceWithoutAnInbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newRetryBroker()
		var saw []string
		trace := &subscribe.Trace{Handle: func(ctx context.Context, info subscribe.Info) (context.Context, func(error)) {
			return ctx, func(err error) { saw = append(saw, fmt.Sprint(info.Message.ID, info.Attempt, err)) }
		}}
		testrig.Running(t, func(cfg *testrig.Config) { cfg.Transport, cfg.HandleTrace = b, trace },
			subscribe.To("t", func(context.Context, string) error { return errors.New("no") }, subscribe.BrokerRetry(2, time.Minute)))
		b.send("t", "a", `""`)
		testrig.Elapse(10 * time.Minute)
		if fmt.Sprint(saw) != "[a1 no a2 no]" {
			t.Errorf("hooks saw %v", saw)
		}
	})
}

func TestBrokerRetryIsRefused(t *testing.T) {
	t.Parallel()
	h := func(context.Context, string) error { return nil }
	g := subscribe.Group("g")
	for name, c := range map[string]struct {
		subs []subscribe.Subscription
		want []string
	}{
		"half a group": {
			[]subscribe.Subscription{subscribe.To("a.one", h, g), subscribe.To("b.two", h, g, quick())},
			[]string{`"b.two" of group "g"`, "has BrokerRetry, and", `"a.one" of group "g"`, "does not", "brokerretry_test.go:"},
		},
		"two values": {
			[]subscribe.Subscription{subscribe.To("a.one", h, g, quick()), subscribe.To("b.two", h, g, subscribe.BrokerRetry(4, time.Second))},
			[]string{`"a.one"`, "BrokerRetry(3, 1m0s)", `"b.two"`, "BrokerRetry(4, 1s)"},
		},
		"overlap": {
			[]subscribe.Subscription{subscribe.To("a.*", h, g, quick()), subscribe.To("#.b", h, g, quick())},
			[]string{`"a.*"`, `"#.b"`, "overlap"},
		},
		"ordered":  {[]subscribe.Subscription{subscribe.To("a", h, quick(), subscribe.Ordered())}, []string{"Ordered and BrokerRetry"}},
		"count":    {[]subscribe.Subscription{subscribe.To("a", h, quick(), subscribe.FailedRetryCount(5))}, []string{"leave out FailedRetryCount"}},
		"negative": {[]subscribe.Subscription{subscribe.To("a", h, subscribe.BrokerRetry(-1, -1))}, []string{"-1 attempts", "ttl of -1ns"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := refused(t, newRetryBroker(), c.subs...)
			for _, want := range c.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%v; want it to name %s", err, want)
				}
			}
		})
	}
	if err := refused(t, nil, subscribe.To("a", h, quick())); !strings.Contains(err.Error(), "transport memqueue does not support BrokerRetry") {
		t.Errorf("on a transport that cannot: %v", err)
	}
}

func TestBrokerRetrySourceUsesDefaults(t *testing.T) {
	t.Parallel()
	h := func(context.Context, string) error { return nil }
	r := testrig.New(t, testrig.Shared{}, func(cfg *testrig.Config) {
		cfg.Transport, cfg.Concurrency, cfg.Receivers = newRetryBroker(), 4, 3
	},
		subscribe.To("a", h, subscribe.BrokerRetry(0, 0)), subscribe.To("b", h, quick()))
	srcs := r.Consumer.Sources()
	if len(srcs) != 1 || srcs[0].Retry == nil || *srcs[0].Retry != (transport.BrokerRetry{Attempts: 3, Wait: time.Minute}) || srcs[0].Window != 3 {
		t.Errorf("sources %+v", srcs)
	}
}

// TestOverlappingTopicsAreFound: patterns for which a topic is found that both
// match are refused, and those that are refused have one.
func TestOverlappingTopicsAreFound(t *testing.T) {
	t.Parallel()
	words := []string{"a", "b", "*", "#"}
	random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // the same ones each time
	pattern := func() string {
		var p []string
		for range 1 + random.IntN(3) {
			p = append(p, words[random.IntN(len(words))])
		}
		return strings.Join(p, ".")
	}
	var topics []string
	for last, length := []string{""}, 0; length < 5; length++ {
		var next []string
		for _, head := range last {
			for _, w := range []string{"a", "b", "c"} {
				next = append(next, strings.TrimPrefix(head+"."+w, "."))
			}
		}
		topics, last = append(topics, next...), next
	}
	h := func(context.Context, string) error { return nil }
	renewer := engine.NewRenewer(memstore.New(memstore.Config{}), storage.Instance{Lease: time.Second}, slog.New(slog.DiscardHandler))
	for range 500 {
		p, q := pattern(), pattern()
		want := false
		for _, topic := range topics {
			want = want || transport.Match(p, topic) && transport.Match(q, topic)
		}
		_, err := testrig.Build(testrig.Config{
			Transport: newRetryBroker(), Renewer: renewer, Codec: transport.JSON, Version: "v1", DefaultGroup: "g",
			Subscriptions: []subscribe.Subscription{subscribe.To(p, h, quick()), subscribe.To(q, h, quick(), subscribe.Name("other"))},
		})
		if got := err != nil && strings.Contains(err.Error(), "overlap"); got != want {
			t.Errorf("%s and %s: overlap %t, want %t", p, q, got, want)
		}
	}
}

// A group without an inbox has the same middleware: what a policy rejects is set
// apart at once, what it takes for a success is acked.
func TestAPolicyWithoutAnInbox(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		errSkip, errGone := errors.New("skip"), errors.New("gone")
		policy := func(_ context.Context, err error) error {
			if errors.Is(err, errSkip) {
				return nil
			}
			return subscribe.Reject(err)
		}
		b := newRetryBroker()
		testrig.Running(t, func(c *testrig.Config) {
			c.Transport, c.Middleware = b, []subscribe.Middleware{subscribe.OnError(policy)}
		}, subscribe.To("t", func(_ context.Context, s string) error {
			if s == "skip" {
				return errSkip
			}
			return errGone
		}, quick()))
		b.send("t", "1", `"skip"`)
		b.send("t", "2", `"gone"`)
		testrig.Elapse(time.Second)
		if acked, parked := b.ended(); !slices.Equal(acked, []string{"1"}) || len(parked) != 1 || parked[0].failed != 0 || parked[0].reason != lasterror.Rejected.Encode("gone") {
			t.Errorf("acked %v, parked %+v", acked, parked)
		}
	})
}

func TestATagCanSayBrokerRetry(t *testing.T) {
	t.Parallel()
	on := subscribe.On[string](testrig.Nothing)
	subs, err := subscribe.Tagged(struct {
		subscribe.Class `cap:"p,brokerretry=2/5s"`
		A               subscribe.On[string] `cap:"a"`
		B               subscribe.On[string] `cap:"b,brokerretry=0/0s"`
	}{A: on, B: on})
	if err != nil {
		t.Fatal(err)
	}
	if err := refused(t, newRetryBroker(), subs...); !strings.Contains(err.Error(), "BrokerRetry(2, 5s)") || !strings.Contains(err.Error(), "BrokerRetry(3, 1m0s)") {
		t.Errorf("%v does not name both values", err)
	}
}
