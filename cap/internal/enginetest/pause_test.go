package enginetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func publishAll(t *testing.T, r *testrig.Rig, topic string, msgs ...string) {
	t.Helper()
	for _, m := range msgs {
		if err := r.Publish(t.Context(), cap.NoTx, topic, m); err != nil {
			t.Fatal(err)
		}
	}
}

// TestAPausedGroupStartsNothing: what runs finishes, what waits goes back to the
// table, other groups go on, and Resume brings everything.
func TestAPausedGroupStartsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slow, other := testrig.NewJournal(), testrig.NewJournal()
		r := testrig.Running(t, cap.Options{Concurrency: 1}, subscribe.To("t", func(ctx context.Context, s string) error {
			testrig.Pause(10 * time.Second)
			return slow.Handler(ctx, s)
		}, subscribe.Group("slow")), subscribe.To("t", other.Handler, subscribe.Group("other")))
		testrig.Elapse(time.Second)
		publishAll(t, r, "t", testrig.Names("m", 20)...)
		testrig.Elapse(25 * time.Second)
		if got := slow.All(); len(got) != 2 {
			t.Fatalf("handled %v before the pause", got)
		}
		testrig.MustDo(t, r.Pause("slow"))
		testrig.MustDo(t, r.Pause("slow"))
		synctest.Wait()
		if h := r.Health(t.Context()); h.Handling.InHand != 1 {
			t.Errorf("%d in flight, want the one that runs", h.Handling.InHand)
		}
		testrig.Elapse(time.Hour)
		if got := slow.All(); len(got) != 3 {
			t.Errorf("handled %v while it is paused; want what ran to finish, and nothing to begin", got)
		}
		if got := other.All(); len(got) != 20 {
			t.Errorf("another group has handled %v", got)
		}
		h := r.Health(t.Context())
		i := slices.IndexFunc(h.Groups, func(g gocap.GroupHealth) bool { return g.Name == "slow" })
		if g := h.Groups[i]; g.Paused.IsZero() || g.Handlers != 0 || g.Unhandled.Overdue < time.Hour || !h.OK {
			t.Errorf("health of the paused group: %+v; %v", g, h.Reasons)
		}
		testrig.MustDo(t, r.Resume("slow"))
		testrig.MustDo(t, r.Resume("slow"))
		testrig.Elapse(171 * time.Second)
		if got := slow.Sorted(); !slices.Equal(got, testrig.Names("m", 20)) {
			t.Errorf("after Resume: %v", got)
		}
	})
}

// TestPauseAffectsOneInstance, and outlives what happens to the broker.
func TestPauseAffectsOneInstance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := testrig.NewJournal(), testrig.NewJournal()
		ra := testrig.Running(t, cap.Options{}, subscribe.To("t", a.Handler))
		rb := ra.Again(t, cap.Options{}, subscribe.To("t", b.Handler)).Started(t)
		testrig.Elapse(time.Second)
		testrig.MustDo(t, ra.Pause("test"))
		for range 3 {
			ra.Queue.Disconnect()
			testrig.Elapse(time.Minute)
			ra.Queue.Reconnect()
			testrig.Elapse(time.Minute)
			publishAll(t, ra, "t", testrig.Names("m", 10)...)
			testrig.Elapse(5 * time.Second)
		}
		if len(a.All()) != 0 || len(b.All()) != 30 {
			t.Errorf("the paused one handled %d, the other %d; want 0 and 30", len(a.All()), len(b.All()))
		}
		testrig.MustDo(t, ra.Resume("test"))
		testrig.Elapse(time.Second) // in process, a group without a receiver takes nothing
		testrig.MustDo(t, rb.Pause("test"))
		synctest.Wait() // until its receiver has ended: what comes before is its own
		publishAll(t, ra, "t", testrig.Names("m", 10)...)
		testrig.Elapse(5 * time.Second)
		if len(a.All()) != 10 || len(b.All()) != 30 {
			t.Errorf("changed places: %d and %d, want 10 and 30", len(a.All()), len(b.All()))
		}
	})
}

// TestRowsOfAPausedGroupStayInTheTable: failed ones, unmatched ones, and those of
// a dead instance.
func TestRowsOfAPausedGroupStayInTheTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.New(t, cap.Options{})
		dead, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: 15 * time.Second})
		testrig.MustDo(t, err)
		for id, subscriber := range map[byte]string{1: "t", 2: ""} {
			_, err = dead.Accept(t.Context(), &storage.Record{
				ID: storage.ID{id}, Version: "v1", Topic: "t", Group: "test", Subscriber: subscriber,
				MessageID: "of the dead" + subscriber, Body: []byte(`"dead"`),
			})
			testrig.MustDo(t, err)
		}
		failed := false
		r = r.Again(t, cap.Options{UnhandledAfter: time.Minute}, subscribe.To("t", func(ctx context.Context, s string) error {
			if s == "fails" && !failed {
				failed = true
				return subscribe.RetryAfter(time.Minute, errors.New("later"))
			}
			return j.Handler(ctx, s)
		}))
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.MustDo(t, r.Pause("test"))
		testrig.MustDo(t, r.Resume("test"))
		testrig.Elapse(time.Second)
		publishAll(t, r, "t", "fails")
		testrig.Elapse(2 * time.Second)
		testrig.MustDo(t, r.Pause("test"))
		testrig.Elapse(30 * time.Minute)
		if got := j.All(); !failed || !slices.Equal(got, []string{"dead"}) {
			t.Errorf("handled %v while it is paused; want what was unmatched at the start alone", got)
		}
		testrig.MustDo(t, r.Stop(t.Context())) // clean, though paused
		r.Started(t)
		testrig.Elapse(2 * time.Minute)
		if got := j.Sorted(); !slices.Equal(got, []string{"dead", "dead", "fails"}) {
			t.Errorf("after the next start: %v", got)
		}
	})
}

// TestAPausedGroupTakesNoKeysOver: unowned rows with a key are for those
// who go on; and Resume finds its own at once.
func TestAPausedGroupTakesNoKeysOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		h := subscribe.To("t", func(context.Context, turn) error { j.Add("x"); return nil }, subscribe.Ordered())
		old := testrig.Running(t, cap.Options{}, subscribe.To("t", func(context.Context, turn) error { return subscribe.Snooze(time.Minute) }, subscribe.Ordered()))
		for n := range 4 {
			say(t, old, "t", turn{fmt.Sprint(n), 1})
		}
		testrig.Elapse(time.Second)
		r := old.Again(t, cap.Options{PollInterval: 14 * time.Second}, h).Started(t)
		testrig.MustDo(t, r.Pause("test"))
		testrig.MustDo(t, old.Stop(t.Context()))
		owner := old.Store.Records(storage.Inbox)[0].Owner
		testrig.Elapse(2 * time.Minute)
		for _, rec := range old.Store.Records(storage.Inbox) {
			if rec.Owner != owner {
				t.Errorf("the paused one has taken a row with the key %q", rec.Key)
			}
		}
		testrig.MustDo(t, r.Resume("test"))
		testrig.Elapse(time.Second)
		if n := len(j.All()); n != 4 {
			t.Errorf("%d of 4 handled within a second", n)
		}
	})
}

func TestPauseOfUnknownGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nop := func(context.Context, string) error { return nil }
		r := testrig.New(t, cap.Options{GroupNamePrefix: "shop"}, subscribe.To("t", nop, subscribe.Group("files")), subscribe.To("t", nop, subscribe.Group("coupon")))
		if err := r.Pause("files"); err == nil || !strings.Contains(err.Error(), "is not running") {
			t.Errorf("before Start: %v", err)
		}
		r.Started(t)
		for _, f := range []func(string) error{r.Pause, r.Resume} {
			if err := f("file"); err == nil || !strings.Contains(err.Error(), `no group "file"`) ||
				!strings.Contains(err.Error(), "shop.files") || !strings.Contains(err.Error(), "shop.coupon") {
				t.Errorf("unknown group: %v", err)
			}
			testrig.MustDo(t, f("files"))
			testrig.MustDo(t, f("shop.files"))
		}
		none := r.Again(t, cap.Options{}).Started(t)
		if err := none.Pause("x"); err == nil || !strings.Contains(err.Error(), "serves none") {
			t.Errorf("a bus without groups: %v", err)
		}
	})
}

// TestPausingAndResumingLosesNothing, many at once.
func TestPausingAndResumingLosesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		handler := func(ctx context.Context, s string) error {
			testrig.Pause(7 * time.Millisecond)
			return j.Handler(ctx, s)
		}
		ra := testrig.Running(t, cap.Options{Concurrency: 4, ConsumerCount: 2}, subscribe.To("t", handler))
		rb := ra.Again(t, cap.Options{Concurrency: 4}, subscribe.To("t", handler)).Started(t)
		var all sync.WaitGroup
		for i, r := range []*testrig.Rig{ra, rb, ra} {
			all.Go(func() {
				for k := range 50 {
					if err := errors.Join(r.Pause("test"), ra.Publish(t.Context(), cap.NoTx, "t", testrig.Names("m", 150)[i*50+k])); err != nil {
						t.Error(err)
					}
					testrig.Pause(time.Duration(k*i) * time.Millisecond)
					if err := r.Resume("test"); err != nil {
						t.Error(err)
					}
					testrig.Pause(time.Duration(k*7%20) * time.Millisecond)
				}
			})
		}
		all.Wait()
		testrig.Elapse(time.Minute)
		if got := j.Sorted(); !slices.Equal(got, testrig.Names("m", 150)) {
			t.Errorf("%d handled, %d different, want 150 once each", len(got), len(slices.Compact(got)))
		}
	})
}

// memqueue removes a group without a receiver, and would confirm a send to the others alone.
func TestAPausedGroupMissesNothingInProcess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		paused, other := testrig.NewJournal(), testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", paused.Handler), subscribe.To("t", other.Handler, subscribe.Group("other")))
		testrig.MustDo(t, r.Pause("test"))
		testrig.Elapse(time.Minute)
		publishAll(t, r, "t", "m")
		testrig.Elapse(time.Second)
		if len(paused.All()) != 0 || len(other.All()) != 1 {
			t.Errorf("during the pause: %v and %v", paused.All(), other.All())
		}
		testrig.MustDo(t, r.Resume("test"))
		testrig.Elapse(time.Second)
		if len(paused.All()) != 1 {
			t.Errorf("after the pause: %v", paused.All())
		}
	})
}
