package frozen_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/frozen"
	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/consumer/rollout"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// wired is a consumer from the deprecated wiring. It has no pollers, so nothing is retried.
type wired struct {
	*subscribe.Consumer

	store *memstore.Store
	queue *memqueue.Queue
	seen  testrig.Tally
}

// startWired runs a consumer until the test ends. Its handler fails for the payload "bad".
func startWired(t *testing.T) *wired {
	t.Helper()
	w := &wired{store: memstore.New(memstore.Config{}), queue: memqueue.New(memqueue.Config{})}
	handle := func(_ context.Context, payload string) error {
		w.seen.Add(payload)
		if payload == "bad" {
			return errors.New("no stock")
		}
		return nil
	}
	log := slog.New(slog.DiscardHandler)
	renewer := engine.NewRenewer(w.store, storage.Instance{Box: storage.Inbox, Version: "v1", Lease: 15 * time.Second}, log)
	c, err := subscribe.NewConsumer(subscribe.ConsumerConfig{
		Storage: w.store, Transport: w.queue, Keeper: renewer, Codec: transport.JSON, Log: &ratelog.Logger{Log: log},
		Subscriptions: []subscribe.Subscription{subscribe.To("t", handle, subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 2, FailureRatio: 1}))},
		Version:       "v1", DefaultGroup: "test", Policy: engine.Policy{Count: 50, Interval: time.Hour, KeepFailed: time.Hour},
		Receivers: 1, Concurrency: 1, BatchSize: 10, MaxBytes: 1 << 20, KeepDone: time.Hour, UnhandledAfter: time.Hour, AdoptInterval: time.Hour,
	})
	if err != nil {
		t.Fatal(err)
	}
	w.Consumer = c
	ctx := t.Context()
	if err := renewer.Join(ctx); err != nil {
		t.Fatal(err)
	}
	var loops sync.WaitGroup
	loops.Go(func() { renewer.Run(ctx) })
	loops.Go(func() { c.Run(ctx, ctx, ctx, ctx) })
	t.Cleanup(loops.Wait)
	synctest.Wait()
	return w
}

// send delivers a message, and lets a second pass.
func (w *wired) send(t *testing.T, id, payload string, headers map[string]string) {
	t.Helper()
	m := &transport.Message{ID: id, Topic: "t", Body: []byte(strconv.Quote(payload)), Headers: headers}
	if err := w.queue.Send(t.Context(), []*transport.Message{m})[0]; err != nil {
		t.Fatal(err)
	}
	testrig.Elapse(time.Second)
}

func (w *wired) warns(text string) bool {
	return strings.Contains(strings.Join(w.Warnings(), "\n"), text)
}

// Released programs may use subscribe.NewConsumer, which nothing else in the project calls.
func TestTheDeprecatedWiringStillWorks(t *testing.T) {
	t.Parallel()
	for name, check := range map[string]func(*testing.T, *wired){
		"expiries": checkExpiries, "breaker": checkBreaker, "failure rate": checkFailureRate, "rollout": checkRollout,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := startWired(t)
				w.send(t, "first", "first", nil)
				states := w.States()
				if w.seen.Of("first") != 1 || len(states) != 1 || states[0].Name != "test" || states[0].Receivers != 1 {
					t.Fatalf("handled %v, with the states %+v", w.seen.Seen(), states)
				}
				check(t, w)
			})
		})
	}
}

func checkExpiries(t *testing.T, w *wired) {
	t.Helper()
	for _, id := range []string{"1", "2", "3"} {
		w.send(t, id, "late", map[string]string{wire.HeaderExpires: wire.Expires(id, time.Now())})
	}
	if n := w.TakeExpired(); n != 3 {
		t.Errorf("TakeExpired = %d, want 3", n)
	}
	if n := w.Expiring("test", time.Second); n != 1 {
		t.Errorf("Expiring = %d, want 1", n)
	}
	w.ReviewExpiries(t.Context(), time.Second)
	if !w.warns("keep expiring") {
		t.Errorf("warnings after ReviewExpiries: %q", w.Warnings())
	}
}

func checkBreaker(t *testing.T, w *wired) {
	t.Helper()
	w.send(t, "1", "bad", nil)
	w.send(t, "2", "bad", nil)
	testrig.Elapse(3 * time.Minute)
	if s := w.FailureStates(); len(s) != 1 || s[0].Open.IsZero() || s[0].LastError != "no stock" {
		t.Fatalf("FailureStates = %+v, want an open breaker", s)
	}
	w.ReviewFailures(t.Context())
	if s := w.FailureStates(); !s[0].Open.IsZero() {
		t.Errorf("ReviewFailures has left an idle breaker open: %+v", s)
	}
}

func checkFailureRate(t *testing.T, w *wired) {
	t.Helper()
	for i := range 10 {
		w.send(t, "bad"+strconv.Itoa(i), "bad", nil)
		w.send(t, "good"+strconv.Itoa(i), "good", nil)
		testrig.Elapse(30 * time.Second)
	}
	w.ReviewFailures(t.Context())
	if !w.warns("most attempts of a subscription fail") {
		t.Errorf("warnings after ReviewFailures: %q", w.Warnings())
	}
}

func checkRollout(t *testing.T, w *wired) {
	t.Helper()
	gone, err := w.store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	_, err = gone.Accept(t.Context(), &storage.Record{
		ID: ids.New(), Version: "v1", Group: "test", Subscriber: "former", Topic: "t", MessageID: "1", Body: []byte(`"moved"`),
	})
	if err != nil {
		t.Fatal(err)
	}
	testrig.Elapse(time.Minute)
	before := w.seen.Of("moved")
	w.Wake()
	testrig.Elapse(5 * time.Second)
	if after := w.seen.Of("moved"); before != 0 || after != 1 {
		t.Errorf("the row of a renamed subscription had %d runs before Wake and %d after it, want 0 and 1", before, after)
	}

	w.SetPeers([]rollout.Peer{{{Group: "test", Name: "t", Topic: "t"}, {Group: "test", Name: "theirs", Topic: "t"}}})
	w.send(t, "2", "both", nil)
	if !slices.ContainsFunc(w.store.Records(storage.Inbox), func(rec *storage.Record) bool { return rec.Subscriber == "theirs" }) {
		t.Error("no row is stored for the peer's subscription after SetPeers")
	}

	w.SetSuccessors([]string{"v2"})
	if got := frozen.Engine(w.Consumer.Consumer).Rollout().RelatedVersions(); !slices.Equal(got, []string{"v2"}) {
		t.Errorf("related versions after SetSuccessors = %q, want v2", got)
	}
}
