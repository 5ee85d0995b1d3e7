package enginetest

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestHealthFromStartToStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		f := &testrig.Faults{}
		r := testrig.New(t, cap.Options{Storage: f.Wrap(testrig.NewStore())}, subscribe.To("t", j.Handler))
		testrig.WantHealth(t, "before Start", r.Health(t.Context()), false, true, false, "is not running")
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.Elapse(time.Second)
		h := r.Health(t.Context())
		testrig.WantHealth(t, "running", h, true, true, true)
		if !h.Running || !h.Sending.Living || !h.Handling.Living || len(h.Groups) != 1 || h.Groups[0].Name != "test" || h.Groups[0].Receivers != 1 {
			t.Errorf("running: %+v", h)
		}
		f.Set(errors.New("no database"), "Check")
		testrig.WantHealth(t, "no database", r.Health(t.Context()), false, true, false, "storage: no database")
		f.Clear()
		testrig.MustDo(t, r.Stop(t.Context()))
		testrig.WantHealth(t, "after Stop", r.Health(t.Context()), false, true, false, "is not running")
	})
}

func TestHealthOfABusThatOnlyPublishes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bus, err := cap.New(cap.Options{Storage: memstore.New(memstore.Config{}), Registry: &subscribe.Registry{}})
		testrig.MustDo(t, err)
		testrig.WantHealth(t, "without a transport", bus.Health(t.Context()), true, true, true)
	})
}

func TestHealthReportsUnavailableBroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(context.Context, string) error { return nil }))
		testrig.Elapse(time.Second)
		begun := time.Now()
		r.Queue.Disconnect()
		testrig.Elapse(time.Second)
		publishAll(t, r, "t", "m")
		testrig.Elapse(5 * time.Second)
		h := r.Health(t.Context())
		testrig.WantHealth(t, "broker unavailable", h, false, true, true, "group test receives nothing since", "the broker has been unavailable since", "transport: ")
		if in := descriptionOf(t, r); !in.BrokerDown.Equal(h.BrokerAway) || in.BrokerError == "" {
			t.Errorf("the instance reports an outage since %s: %q", in.BrokerDown, in.BrokerError)
		}
		if g := h.Groups[0]; g.Failing.Sub(begun) > time.Second || g.LastError == "" || h.BrokerAway.Before(begun) || h.Unsent.Overdue < 5*time.Second || h.Unsent.Age < 5*time.Second {
			t.Errorf("%+v", h)
		}
		r.Queue.Reconnect()
		testrig.Elapse(15 * time.Second)
		h = r.Health(t.Context())
		testrig.WantHealth(t, "broker back", h, true, true, true)
		if h.Unsent != (gocap.Backlog{}) || h.Groups[0].LastError != "" {
			t.Errorf("%+v", h)
		}
	})
}

// TestHealthNotesUnroutableTopics, until a queue takes them, or their messages are gone.
func TestHealthNotesUnroutableTopics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queue := memqueue.New(memqueue.Config{})
		r := testrig.Running(t, cap.Options{Transport: queue, FailedMessageExpiredAfter: time.Hour}, subscribe.To("t", func(context.Context, string) error { return nil }))
		publishAll(t, r, "late", "a", "b")
		publishAll(t, r, "never", "c")
		publishAll(t, r, "t", "d")
		for _, wait := range []time.Duration{time.Second, 10 * time.Minute} {
			testrig.Elapse(wait)
			h := r.Health(t.Context())
			testrig.WantHealth(t, "two topics are unroutable", h, true, true, true)
			if !slices.Equal(h.Untaken, []string{"late", "never"}) || len(h.Notes) != 2 || !strings.Contains(h.Notes[0], "late") {
				t.Errorf("after %s: %q, notes %q", wait, h.Untaken, h.Notes)
			}
		}
		if topics := descriptionOf(t, r).Unroutable; !slices.Equal(topics, []string{"late", "never"}) {
			t.Errorf("the instance reports %q", topics)
		}
		testrig.Running(t, cap.Options{Transport: queue}, subscribe.To("late", func(context.Context, string) error { return nil }, subscribe.Group("other")))
		testrig.Elapse(6 * time.Minute)
		if h := r.Health(t.Context()); !slices.Equal(h.Untaken, []string{"never"}) {
			t.Errorf("when late is taken: %q", h.Untaken)
		}
		testrig.Elapse(time.Hour)
		if h := r.Health(t.Context()); len(h.Untaken) != 0 || len(h.Notes) != 1 || !testrig.AnyHas(h.Notes, "1 published", "failed permanently", "topic never") {
			t.Errorf("when never has failed permanently: %q, notes %q", h.Untaken, h.Notes)
		}
	})
}

// TestAGroupThatWasRenamedIsNoted: with a new name for its subscription, Start accepts the
// new group, and what the old one had would silently wait forever.
func TestAGroupThatWasRenamedIsNoted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		refuse := func(context.Context, string) error { return errors.New("not now") }
		old := testrig.Running(t, cap.Options{}, subscribe.To("t", refuse, subscribe.Group("old")))
		publishAll(t, old, "t", "m")
		testrig.Elapse(time.Second)
		testrig.MustDo(t, old.Stop(t.Context()))
		r := old.Again(t, cap.Options{UnhandledAfter: time.Minute}, subscribe.To("t", refuse, subscribe.Group("new"), subscribe.Name("new"))).Started(t)
		testrig.Elapse(time.Minute) // until the next try
		testrig.WantOneWith(t, r.Health(t.Context()).Notes, "subscription t of group old has no instance")
		testrig.Elapse(2 * time.Minute)
		h := r.Health(t.Context())
		testrig.WantHealth(t, "when it has waited", h, true, true, true)
		if len(h.Notes) != 2 || !strings.Contains(h.Notes[0], "group old have waited") {
			t.Errorf("notes %q", h.Notes)
		}
	})
}

func TestHealthReportsRunningAndWaitingMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{Concurrency: 2}, subscribe.To("t", j.Blocking(release), subscribe.Group("a"), subscribe.Name("long")),
			subscribe.To("t", j.Handler, subscribe.Group("b")))
		testrig.Elapse(time.Second)
		begun := time.Now()
		publishAll(t, r, "t", testrig.Names("m", 5)...)
		testrig.Elapse(time.Minute)
		h := r.Health(t.Context())
		testrig.WantHealth(t, "with a long run", h, true, true, true)
		run := h.LongestRun
		if run == nil || run.Topic != "t" || run.Group != "a" || run.Subscriber != "long" || run.MessageID == "" || run.Since.Sub(begun) > time.Second {
			t.Errorf("longest run %+v", run)
		}
		if a, b := h.Groups[0], h.Groups[1]; a.Handlers != 2 || a.Unhandled.Overdue < 59*time.Second || b.Handlers != 0 || b.Unhandled.Overdue != 0 {
			t.Errorf("groups %+v", h.Groups)
		}
		if h.Handling.InHand != 2 { // the others wait in the table, for any instance
			t.Errorf("%d in flight, want 2", h.Handling.InHand)
		}
		text, err := json.Marshal(h)
		testrig.MustDo(t, err)
		var back gocap.Health
		testrig.MustDo(t, json.Unmarshal(text, &back))
		if !strings.Contains(string(text), `"ok":true`) || strings.Contains(string(text), "broker_away") || back.LongestRun.Topic != "t" {
			t.Errorf("as JSON: %s", text)
		}
		close(release)
		testrig.Elapse(time.Second)
		if h := r.Health(t.Context()); h.LongestRun != nil || h.Groups[0].Unhandled.Overdue != 0 {
			t.Errorf("when all is handled: %+v", h)
		}
	})
}

// checkedQueue is a transport with another Check.
type checkedQueue struct {
	*memqueue.Queue

	check func(context.Context) error
}

func (q checkedQueue) Check(ctx context.Context) error { return q.check(ctx) }

// TestHealthDoesNotHang, whatever its ctx and the adapters do, and does not pile
// up calls.
func TestHealthDoesNotHang(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		release := make(chan struct{})
		check := func(context.Context) error {
			calls.Add(1)
			<-release
			return nil
		}
		r := testrig.New(t, cap.Options{Storage: faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{Check: check}), Transport: checkedQueue{testrig.NewQueue(), check}})
		for range 3 {
			begun := time.Now()
			var all sync.WaitGroup
			for range 20 {
				all.Go(func() {
					h := r.Health(t.Context())
					if slices.Contains([]string{h.Storage, h.Transport}, "") || h.OK || !h.Alive {
						t.Errorf("while the checks hang: %+v", h)
					}
				})
			}
			all.Wait()
			if d := time.Since(begun); d > 5*time.Second {
				t.Errorf("it took %s", d)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		begun := time.Now()
		if h := r.Health(ctx); h.OK || time.Since(begun) > 200*time.Millisecond {
			t.Errorf("a context of 100 ms: %s, %v", time.Since(begun), h.Reasons)
		}
		if n := calls.Load(); n != 2 {
			t.Errorf("%d checks were begun, want one of the storage and one of the transport", n)
		}
		close(release)
		synctest.Wait()
		if h := r.Health(t.Context()); h.Storage != "" || h.Transport != "" {
			t.Errorf("when they have returned: %+v", h)
		}
	})
}

func TestHealthSurvivesAPanicOfAnAdapter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{Check: func(context.Context) error { panic("on purpose") }})
		r := testrig.New(t, cap.Options{Storage: store})
		if h := r.Health(t.Context()); !strings.Contains(h.Storage, "on purpose") {
			t.Errorf("storage %q", h.Storage)
		}
	})
}

// TestHealthWhileTheBusStartsAndStops may be asked at any time.
func TestHealthWhileTheBusStartsAndStops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.New(t, cap.Options{AlsoVersions: []string{"v0"}}, subscribe.To("t", func(context.Context, string) error { return nil }))
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				for ctx.Err() == nil {
					_ = r.Health(ctx)
					testrig.Pause(time.Millisecond)
				}
			})
		}
		for range 10 {
			testrig.MustDo(t, r.Start(t.Context()))
			publishAll(t, r, "t", "m")
			testrig.Pause(20 * time.Millisecond)
			testrig.MustDo(t, r.Stop(t.Context()))
		}
		cancel()
		all.Wait()
	})
}

// TestAReceiverThatFailsIsSeenInHealth, and since when.
func TestAReceiverThatFailsIsSeenInHealth(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := &refusingQueue{Queue: memqueue.New(memqueue.Config{})}
		r := testrig.Running(t, cap.Options{Transport: q, ConsumerCount: 3}, subscribe.To("t", func(context.Context, string) error { return nil }))
		testrig.Elapse(time.Minute)
		h := r.Health(t.Context())
		testrig.WantHealth(t, "refused", h, false, true, true, "group test receives nothing since 2000-01-01T00:00:00Z: access refused")
		q.well.Store(true)
		testrig.Elapse(12 * time.Second)
		h = r.Health(t.Context())
		testrig.WantHealth(t, "well again", h, true, true, true)
		if h.Groups[0].Receivers != 3 {
			t.Errorf("%d receivers, want 3", h.Groups[0].Receivers)
		}
	})
}

type refusingQueue struct {
	*memqueue.Queue

	well atomic.Bool
}

func (q *refusingQueue) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if !q.well.Load() {
		return errors.New("access refused")
	}
	return q.Queue.Receive(ctx, src, deliver)
}
