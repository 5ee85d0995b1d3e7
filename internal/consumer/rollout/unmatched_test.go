package rollout_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/consumer/internal/testrig"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// tenMinutes is a shorter UnhandledAfter, as minutes are work for a bubble, too.
func tenMinutes(c *testrig.Config) { c.UnhandledAfter = 10 * time.Minute }

// A rolling upgrade: the old instance receives what only the new one can handle.
func TestInstanceWithSubscriptionMatchesRowOfAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		old := testrig.Running(t, tenMinutes, subscribe.To("known", seen.Handler("")))
		synctest.Wait()
		for i := range 250 {
			old.Inject("new.topic", fmt.Sprint(i), fmt.Sprintf(`"%d"`, i))
		}
		testrig.Elapse(2 * time.Minute)
		for _, rec := range old.Records() {
			if rec.Final || rec.Subscriber != "" {
				t.Fatalf("a row that waits is %v, final %t, of subscriber %q", rec.Status, rec.Final, rec.Subscriber)
			}
		}
		testrig.Elapse(7 * time.Minute)
		testrig.New(t, testrig.Shared{Store: old.Store, Queue: old.Queue}, tenMinutes,
			subscribe.To("known", seen.Handler("")),
			subscribe.To("new.*", seen.Handler("one ")),
			subscribe.To("#", seen.Handler("two ")),
			subscribe.To("other", seen.Handler("three "))).Start()
		testrig.Elapse(time.Minute)
		for i := range 250 {
			if one, two := seen.Of(fmt.Sprint("one ", i)), seen.Of(fmt.Sprint("two ", i)); one != 1 || two != 1 {
				t.Fatalf("message %d handled %d and %d times, want once by each that matches", i, one, two)
			}
		}
		if n := len(old.Records()); n != 500 || seen.Kinds() != 500 {
			t.Errorf("%d rows, %d kinds of runs, want 500", n, seen.Kinds())
		}
		testrig.Elapse(15 * time.Minute)
		if len(old.Callbacks()) > 0 {
			t.Errorf("%d messages failed, want none", len(old.Callbacks()))
		}
	})
}

func TestSeveralInstancesMatchAMessageOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		old := testrig.Running(t, tenMinutes, subscribe.To("known", seen.Handler("")))
		synctest.Wait()
		for i := range 100 {
			old.Inject("new", fmt.Sprint(i), fmt.Sprintf(`"%d"`, i))
		}
		testrig.Elapse(time.Second)
		for range 3 {
			testrig.New(t, testrig.Shared{Store: old.Store, Queue: old.Queue}, tenMinutes, subscribe.To("new", seen.Handler(""))).Start()
		}
		testrig.Elapse(time.Minute)
		for i := range 100 {
			if n := seen.Of(fmt.Sprint(i)); n != 1 {
				t.Errorf("message %d handled %d times, want once", i, n)
			}
		}
	})
}

func TestUnmatchedRowFailsAfterUnhandledAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		r := testrig.Running(t, tenMinutes, subscribe.To("known", seen.Handler("")))
		synctest.Wait()
		r.Inject("unknown", "1", `"m"`)
		testrig.Elapse(9 * time.Minute)
		if rec := r.Record(); rec.Final || len(r.Callbacks()) > 0 {
			t.Fatalf("the row is final after 9 minutes: %s", rec.LastError)
		}
		testrig.Elapse(2 * time.Minute)
		rec := r.Record()
		if !rec.Final || rec.Status != storage.Failed || rec.Retries != 0 || string(rec.Body) != `"m"` || rec.LastError != "no subscription takes it" {
			t.Errorf("row: final %t, %v, %d attempts, body %s, %q", rec.Final, rec.Status, rec.Retries, rec.Body, rec.LastError)
		}
		testrig.Elapse(15 * time.Minute)
		if len(r.Callbacks()) != 1 || r.Callbacks()[0].Message.Topic != "unknown" || r.Callbacks()[0].Message.ID != "1" {
			t.Errorf("%d callbacks, want one", len(r.Callbacks()))
		}
	})
}

// The time counts from the instance's own start: what waited while all were
// stopped gets its time.
func TestUnhandledAfterCountsFromTheStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		first := testrig.New(t, testrig.Shared{}, tenMinutes, subscribe.To("known", seen.Handler("")))
		stop := first.StartUntil()
		synctest.Wait()
		first.Inject("unknown", "1", `"m"`)
		testrig.Elapse(time.Second)
		stop()
		testrig.Elapse(time.Hour)
		second := testrig.New(t, testrig.Shared{Store: first.Store, Queue: first.Queue}, tenMinutes, subscribe.To("known", seen.Handler(""))).Start()
		testrig.Elapse(5 * time.Minute)
		if rec := second.Record(); rec.Final {
			t.Fatal("the row is final 5 minutes after the start")
		}
		testrig.Elapse(6 * time.Minute)
		if rec := second.Record(); !rec.Final {
			t.Error("the row is not final 10 minutes after the start")
		}
	})
}

// Its subscription was removed: the row names a subscriber that no instance has.
func TestARowOfARemovedSubscriptionEndsAfterUnhandledAfter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		first := testrig.New(t, testrig.Shared{}, func(c *testrig.Config) { c.Policy.Count = 1000 },
			subscribe.To("t", func(context.Context, string) error { return subscribe.Snooze(time.Minute) }, subscribe.Name("removed")))
		stop := first.StartUntil()
		first.Send("t", "1", `"m"`)
		testrig.Elapse(time.Second)
		stop()
		second := testrig.New(t, testrig.Shared{Store: first.Store, Queue: first.Queue}, tenMinutes, subscribe.To("other", seen.Handler(""), subscribe.Name("added"))).Start()
		testrig.Elapse(9 * time.Minute)
		if rec := second.Record(); rec.Final {
			t.Fatal("the row is final too early")
		}
		testrig.Elapse(3 * time.Minute)
		if rec := second.Record(); !rec.Final || rec.LastError != "no subscription takes it" || rec.Subscriber != "removed" {
			t.Errorf("row: final %t, %q", rec.Final, rec.LastError)
		}
		if len(second.Callbacks()) != 1 || seen.Kinds() != 0 {
			t.Errorf("%d callbacks, %d runs, want one and none", len(second.Callbacks()), seen.Kinds())
		}
	})
}

// Of another group: it is none of our business, however long it waits.
func TestRowsOfOtherGroupsAreLeftAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		first := testrig.New(t, testrig.Shared{}, tenMinutes, subscribe.To("t", func(context.Context, string) error { return subscribe.Snooze(time.Minute) }, subscribe.Group("other")))
		stop := first.StartUntil()
		first.Send("t", "1", `"m"`)
		testrig.Elapse(time.Second)
		stop()
		second := testrig.New(t, testrig.Shared{Store: first.Store, Queue: first.Queue}, tenMinutes, subscribe.To("t", seen.Handler(""))).Start()
		testrig.Elapse(30 * time.Minute)
		if rec := second.Record(); rec.Final || len(second.Callbacks()) > 0 || seen.Kinds() > 0 {
			t.Errorf("the row of another group: final %t, %d callbacks, %d runs", rec.Final, len(second.Callbacks()), seen.Kinds())
		}
	})
}

// A backlog longer than one round matches is old before its turn comes.
func TestAnOldBacklogThatMatchesIsHandledNotEnded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		old := testrig.New(t, testrig.Shared{}, nil, subscribe.To("known", seen.Handler("")))
		stop := old.StartUntil()
		synctest.Wait()
		all := testenv.Sized(4500, 2500)
		for i := range all {
			old.Inject("new", fmt.Sprint(i), fmt.Sprintf(`"%d"`, i))
		}
		testrig.Elapse(5 * time.Second)
		stop()
		second := testrig.New(t, testrig.Shared{Store: old.Store, Queue: old.Queue}, func(c *testrig.Config) { c.UnhandledAfter = time.Second }, subscribe.To("new", seen.Handler(""))).Start()
		testrig.Elapse(time.Minute)
		if n := len(second.Callbacks()); n > 0 || seen.Kinds() != all {
			t.Errorf("%d messages ended as if they had no subscription, %d of %d handled", n, seen.Kinds(), all)
		}
	})
}

// wantOneCallbackEach checks that there was one for each of n messages.
func wantOneCallbackEach(t *testing.T, r *testrig.Rig, n int) {
	t.Helper()
	made := map[string]int{}
	for _, f := range r.Callbacks() {
		made[f.Message.ID]++
	}
	if len(made) != n || len(r.Callbacks()) != n {
		t.Errorf("%d callbacks for %d messages, want one for each of %d", len(r.Callbacks()), len(made), n)
	}
}

// More messages of a removed subscription end than callbacks can wait for: those
// that had to go back to the table belong to no queue that is polled.
func TestSlowCallbacksOfRowsWithoutSubscriptionAreAllMade(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		first := testrig.New(t, testrig.Shared{}, nil, subscribe.To("t", func(context.Context, string) error { return subscribe.Snooze(time.Minute) }, subscribe.Name("removed")))
		stop := first.StartUntil()
		const all = 200
		for i := range all {
			first.Send("t", fmt.Sprint(i), `"m"`)
		}
		testrig.Elapse(time.Second)
		stop()
		second := testrig.New(t, testrig.Shared{Store: first.Store, Queue: first.Queue}, func(c *testrig.Config) {
			c.UnhandledAfter, c.AdoptInterval = time.Minute, time.Second
			made := c.Callback
			c.Callback = func(ctx context.Context, rec *storage.Record, m *transport.Message) {
				made(ctx, rec, m)
				testrig.Pause(time.Second)
			}
		}, subscribe.To("other", seen.Handler(""))).Start()
		testrig.Elapse(10 * time.Minute)
		wantOneCallbackEach(t, second, all)
	})
}

// Messages that cannot be handled come in a flood, while a callback hangs: they are
// not all in memory, and none is forgotten.
func TestAFloodOfFaultsWaitsInTheTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var seen testrig.Tally
		r := testrig.Running(t, func(c *testrig.Config) {
			made := c.Callback
			c.Callback = func(ctx context.Context, rec *storage.Record, m *transport.Message) {
				made(ctx, rec, m)
				<-release
			}
		}, subscribe.To("t", seen.Handler("")))
		synctest.Wait()
		const all = 1000
		for i := range all {
			r.Inject("", fmt.Sprint(i), "x")
		}
		testrig.Elapse(10 * time.Second)
		if n := r.Consumer.InWork(); n > 101 || len(r.Records()) != all {
			t.Errorf("%d messages in memory, %d in the table", n, len(r.Records()))
		}
		close(release)
		testrig.Elapse(time.Minute)
		wantOneCallbackEach(t, r, all)
	})
}

// A row that matches but cannot be split, for whatever reason, is old at some time.
func TestARowThatCannotBeSplitHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen testrig.Tally
		r := testrig.New(t, testrig.Shared{}, nil, subscribe.To("known", seen.Handler("")))
		unmatched := func(name string) {
			m, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
			if err == nil {
				_, err = m.Accept(t.Context(), &storage.Record{ID: ids.New(), Version: "v1", Group: "test", Topic: "new." + name, MessageID: name, Body: []byte(`"m"`)})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		unmatched("bad")
		testrig.New(t, testrig.Shared{Store: r.Store, Queue: r.Queue}, func(c *testrig.Config) {
			c.UnhandledAfter = time.Minute
			c.Storage = faultstore.Wrap(c.Storage, faultstore.Hooks{
				Split: func(ctx context.Context, m faultstore.Member, row *storage.Record, into []*storage.Record) ([]*storage.Record, error) {
					if row.Topic == "new.bad" {
						return nil, errors.New("disk full")
					}
					return m.Split(ctx, row, into...)
				},
			})
		}, subscribe.To("new.*", seen.Handler(""))).Start()
		for range 3 {
			testrig.Elapse(2 * time.Minute)
			unmatched(fmt.Sprint("good", seen.Of(`m`)))
		}
		testrig.Elapse(time.Minute)
		if n := seen.Of("m"); n != 3 {
			t.Errorf("%d of 3 messages beside it were handled", n)
		}
	})
}
