package enginetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// leftBehind makes a bus of version v1 that has left rows in both tables, and
// one whose subscription it has not.
func leftBehind(t *testing.T, n int) *testrig.Rig {
	t.Helper()
	fail := func(context.Context, string) error { return subscribe.RetryAfter(time.Minute, errors.New("later")) }
	old := testrig.New(t, cap.Options{SucceedMessageExpiredAfter: time.Minute, PollInterval: 5 * time.Second}, subscribe.To("t", fail), subscribe.To("#.x", fail, subscribe.Name("t2")))
	testrig.MustDo(t, old.Start(t.Context()))
	publishAll(t, old, "t", testrig.Names("in", n)...)
	testrig.Elapse(2 * time.Second)
	testrig.MustDo(t, old.Stop(t.Context()))
	publishAll(t, old, "t", testrig.Names("out", n)...)
	m, err := old.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
	testrig.MustDo(t, err)
	_, err = m.Accept(t.Context(), &storage.Record{
		ID: storage.ID{7}, Version: "v1", Group: "test", Topic: "t", MessageID: "unmatched", Body: []byte(`"unmatched"`),
	})
	testrig.MustDo(t, err)
	testrig.MustDo(t, m.Leave(t.Context()))
	return old
}

func TestRowsOfUnservedVersionAreLogged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := &testrig.LockedBuffer{}
		old := leftBehind(t, 3)
		r := old.Again(t, cap.Options{Version: "v2", Logger: logTo(log), PollInterval: 10 * time.Second}).Started(t)
		testrig.Elapse(time.Second)
		const warning = "rows of a version that no instance serves"
		if s := log.String(); strings.Count(s, warning) != 2 || !strings.Contains(s, "version=v1 box=published rows=3") || !strings.Contains(s, "version=v1 box=received rows=4") {
			t.Errorf("at the start the log says\n%s", s)
		}
		h := r.Health(t.Context())
		if len(h.Versions) != 2 || h.Versions[0].Version != "v1" || h.Versions[0].Rows != 3 || h.Versions[0].Served || len(h.Notes) != 2 || !h.OK {
			t.Errorf("health %+v", h)
		}
		testrig.Elapse(3*time.Hour + time.Minute)
		if n := strings.Count(log.String(), warning); n != 2*4 {
			t.Errorf("logged %d times in 3 hours, want twice an hour", n)
		}
		old.Started(t)
		testrig.Elapse(time.Second)
		for _, v := range r.Health(t.Context()).Versions {
			if !v.Served {
				t.Errorf("an instance of it lives: %+v", v)
			}
		}
		testrig.Elapse(2 * time.Hour)
		if n := strings.Count(log.String(), warning); n != 2*4 {
			t.Errorf("logged while an instance of that version is live")
		}
	})
}

// TestAlsoVersionsTakesTheRowsOfOthers, of both tables, as its own.
func TestAlsoVersionsTakesTheRowsOfOthers(t *testing.T) {
	t.Parallel()
	for _, lock := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			j, log := testrig.NewJournal(), &testrig.LockedBuffer{}
			old := leftBehind(t, 700)
			r := old.Again(t, cap.Options{Version: "v2", AlsoVersions: []string{"v0", "v1"}, UseStorageLock: lock, Logger: logTo(log), SucceedMessageExpiredAfter: time.Minute},
				subscribe.To("t", j.Handler)).Started(t)
			publishAll(t, r, "t", "own")
			testrig.Elapse(2 * time.Minute)
			want := slices.Concat(testrig.Names("in", 700), testrig.Names("out", 700), []string{"own", "unmatched"})
			if got := j.Sorted(); !slices.Equal(got, want) {
				t.Errorf("%d handled, want %d once each; log:\n%s", len(got), len(want), log.String())
			}
			for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
				for _, rec := range old.Store.Records(box) {
					if rec.Status != storage.Succeeded {
						t.Fatalf("a row %s of version %s is %v", box, rec.Version, rec.Status)
					}
				}
			}
			if h := r.Health(t.Context()); len(h.Versions) != 0 || !h.OK || strings.Contains(log.String(), "no instance serves") {
				t.Errorf("health %+v, log:\n%s", h, log.String())
			}
			testrig.Elapse(7 * time.Minute)
			if n := len(old.Store.Records(storage.Outbox)) + len(old.Store.Records(storage.Inbox)); n != 0 {
				t.Errorf("%d rows are left when all have expired", n)
			}
		})
	}
}

// TestAlsoVersionsTakesRowsWithAKey: those received and those not sent, each in
// their order, one after another without waiting for a poll each.
func TestAlsoVersionsTakesRowsWithAKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		received, sent := testrig.NewJournal(), testrig.NewJournal()
		old := testrig.Running(t, cap.Options{}, subscribe.To("t", func(context.Context, turn) error { return subscribe.Snooze(time.Second) }, subscribe.Ordered()))
		for n := 1; n <= 9; n++ {
			if n == 5 {
				testrig.Elapse(time.Second)
				testrig.MustDo(t, old.Stop(t.Context()))
			}
			say(t, old, "t", turn{"k", n})
		}
		old.Again(t, cap.Options{Version: "v2", AlsoVersions: []string{"v1"}, PollInterval: 10 * time.Second}, subscribe.To("t", func(_ context.Context, m turn) error {
			if m.N < 5 {
				received.Add(fmt.Sprint(m.N))
			} else {
				sent.Add(fmt.Sprint(m.N))
			}
			return nil
		}, subscribe.Ordered())).Started(t)
		testrig.Elapse(25 * time.Second)
		if r, s := fmt.Sprint(received.All()), fmt.Sprint(sent.All()); r != "[1 2 3 4]" || s != "[5 6 7 8 9]" {
			t.Errorf("handled: %s that were received, %s that were not sent", r, s)
		}
	})
}

// TestAlsoVersionsWaitsForInstancesThatSendElsewhere: they may live for long.
func TestAlsoVersionsWaitsForInstancesThatSendElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, log := testrig.NewJournal(), &testrig.LockedBuffer{}
		old := testrig.New(t, cap.Options{})
		there := old.Again(t, cap.Options{Transport: testrig.Elsewhere{Queue: old.Queue}, PollInterval: 10 * time.Second})
		testrig.MustDo(t, there.Start(t.Context()))
		old.Again(t, cap.Options{Version: "v2", AlsoVersions: []string{"v1"}, Logger: logTo(log), PollInterval: 10 * time.Second}, subscribe.To("t", j.Handler)).Started(t)
		testrig.Elapse(time.Second)
		there.Queue.Disconnect()
		publishAll(t, there, "t", "m")
		testrig.Elapse(2 * time.Hour)
		there.Queue.Reconnect()
		if n := strings.Count(log.String(), "another destination"); n == 0 || n > 6 {
			t.Errorf("logged %d times in two hours:\n%s", n, log.String())
		}
		testrig.MustDo(t, there.Stop(t.Context()))
		publishAll(t, there, "t", "left")
		testrig.Elapse(20 * time.Second)
		if got := j.Sorted(); !slices.Contains(got, "left") {
			t.Errorf("handled %v", got)
		}
		if err := old.Again(t, cap.Options{Transport: testrig.Elsewhere{Queue: old.Queue}}).Start(t.Context()); !errors.Is(err, storage.ErrDestination) {
			t.Errorf("start of one that sends elsewhere while its rows are taken over: %v", err)
		}
	})
}

func TestAlsoVersionsSkipsRowsOfLiveInstances(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := testrig.NewJournal(), testrig.NewJournal()
		old := testrig.Running(t, cap.Options{PollInterval: 5 * time.Second, Concurrency: 3}, subscribe.To("t", func(ctx context.Context, s string) error {
			testrig.Pause(10 * time.Minute)
			return a.Handler(ctx, s)
		}))
		testrig.Elapse(time.Second)
		publishAll(t, old, "t", testrig.Names("m", 3)...)
		testrig.Elapse(time.Second)
		old.Again(t, cap.Options{Version: "v2", AlsoVersions: []string{"v1"}}, subscribe.To("t", b.Handler)).Started(t)
		testrig.Elapse(time.Hour)
		if len(a.All()) != 3 || len(b.All()) != 0 {
			t.Errorf("%d and %d handled, want 3 and none", len(a.All()), len(b.All()))
		}
	})
}
