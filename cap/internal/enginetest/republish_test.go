package enginetest

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func uniqueID() string { return cap.IDFor("t", "order-17") }

// refusingBad records every call, and rejects the bodies that begin with "bad".
func refusingBad(j *testrig.Journal) func(context.Context, string) error {
	return func(_ context.Context, s string) error {
		if j.Add(s); strings.HasPrefix(s, "bad") {
			return subscribe.Reject(errors.New("refused"))
		}
		return nil
	}
}

// requestAgain publishes the unique job as if its earlier publication had left the outbox, and returns what was sent.
func requestAgain(t *testing.T, r *testrig.Rig, body string, opts ...cap.PublishOption) *transport.Message {
	t.Helper()
	_, err := r.MustOperator(t).Delete(t.Context(), operator.Published, uniqueID())
	testrig.MustDo(t, err)
	testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body, append(opts, cap.WithID(uniqueID()))...))
	testrig.Elapse(3 * time.Second)
	sent := r.Queue.Sent()
	return sent[len(sent)-1]
}

// laterCopy returns a later publication of a message.
func laterCopy(m *transport.Message, body string) *transport.Message {
	later := m.Clone()
	later.Body = []byte(`"` + body + `"`)
	later.Headers[transport.HeaderSentTime] = time.Now().UTC().Format(time.RFC3339Nano)
	return later
}

func inject(r *testrig.Rig, msgs ...*transport.Message) {
	for _, m := range msgs {
		r.Queue.Inject(m)
	}
	testrig.Elapse(3 * time.Second)
}

func TestOnlyANewPublicationRunsAFailedMessageAgain(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string]cap.Options{"default": {}, "only ids": {KeepOnlyIDsFor: time.Hour}, "storage lock": {UseStorageLock: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, audit := testrig.NewJournal(), testrig.NewJournal()
				r := testrig.Running(t, opts, subscribe.To("t", refusingBad(j)), subscribe.To("#", audit.Handler))
				first := requestAgain(t, r, "bad 1")
				inject(r, first)
				testrig.Done(t, 1)(r.MustOperator(t).Replay(t.Context(), operator.Filter{Box: operator.Published}, operator.Bulk{ConfirmReplay: true}))
				testrig.Elapse(3 * time.Second)
				j.Is(t, "bad 1")

				second := requestAgain(t, r, "bad 2")
				inject(r, first, second)
				j.Is(t, "bad 1", "bad 2")

				third := requestAgain(t, r, "good")
				inject(r, first, second, third)
				requestAgain(t, r, "after the success")
				j.Is(t, "bad 1", "bad 2", "good")
				audit.Is(t, "bad 1")
				if rows := r.Store.Records(storage.Inbox); len(rows) != 2 || rows[0].Status != storage.Succeeded || rows[1].Status != storage.Succeeded {
					t.Errorf("the inbox has %+v", rows)
				}
			})
		})
	}
}

func TestOtherProducersDoNotRunAFailedMessageAgain(t *testing.T) {
	t.Parallel()
	foreign := func(m *transport.Message) { delete(m.Headers, transport.HeaderSentTime) }
	for name, c := range map[string]struct{ first, second func(*transport.Message) }{
		"a foreign message":       {second: foreign},
		"after a foreign message": {first: foreign},
		".NET CAP":                {second: func(m *transport.Message) { m.Headers[transport.HeaderSentTime] = "01/02/2030 15:04:05" }},
		"copied headers":          {second: func(m *transport.Message) { wire.MarkArrival(m.Headers, "t") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				r := testrig.Running(t, cap.Options{}, subscribe.To("t", refusingBad(j)))
				m := &transport.Message{ID: uniqueID(), Topic: "t", Headers: map[string]string{transport.HeaderID: uniqueID()}}
				for _, change := range []func(*transport.Message){c.first, c.second} {
					next := laterCopy(m, "bad")
					if change != nil {
						change(next)
					}
					inject(r, next)
				}
				j.Is(t, "bad")
			})
		})
	}
}

func TestGivenUpMessageRunsAgainButAnErasedOneDoesNot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(_ context.Context, s string) error {
			j.Add(s)
			return subscribe.Snooze(time.Hour)
		}))
		o, job := r.MustOperator(t), operator.Filter{Box: operator.Received, MessageID: uniqueID()}
		requestAgain(t, r, "first")
		requestAgain(t, r, "while it waits")
		testrig.Done(t, 1)(o.GiveUpMatching(t.Context(), job, operator.Bulk{}))
		requestAgain(t, r, "after GiveUp")
		testrig.Done(t, 1)(o.EraseMatching(t.Context(), job, operator.Bulk{}))
		requestAgain(t, r, "after Erase")
		j.Is(t, "first", "after GiveUp")
		if row := r.Row(t, storage.Inbox); string(row.Body) != storage.ErasedContent {
			t.Errorf("the erased row has the body %s", row.Body)
		}
	})
}

func TestNewPublicationTakesThePlaceOfAHeldMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, log := testrig.NewJournal(), &testrig.LockedBuffer{}
		r := testrig.Running(t, cap.Options{Logger: log.Logger()}, subscribe.To("t", refusingBad(j), subscribe.Ordered(), subscribe.HoldOnFailure()))
		requestAgain(t, r, "bad", cap.WithKey("k"))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "behind", cap.WithKey("k")))
		inject(r, requestAgain(t, r, "with another key", cap.WithKey("other")))
		requestAgain(t, r, strings.Repeat("large", storage.MaxEditBytes/5), cap.WithKey("large"))
		j.Is(t, "bad")
		if kept := reusedIDs(r); len(kept) != 2 || string(kept[0].Body) != `"with another key"` {
			t.Errorf("%d requests are kept as failed, want each of the two once", len(kept))
		}
		if !log.Has("level=ERROR", "a held message was published again", uniqueID()) {
			t.Errorf("the log is:\n%s", log)
		}
		requestAgain(t, r, "good", cap.WithKey("k"))
		j.Is(t, "bad", "good", "behind")
	})
}

func TestNewPublicationKeepsTheOrderOfItsKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, s string) error {
			if s == "slow" {
				testrig.Pause(time.Minute)
			}
			return refusingBad(j)(ctx, s)
		}, subscribe.Ordered()))
		publish := func(body string) { testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body, cap.WithKey("k"))) }
		requestAgain(t, r, "bad 1", cap.WithKey("k"))
		publish("slow")
		publish("before")
		second := requestAgain(t, r, "bad 2", cap.WithKey("k"))
		publish("after")
		testrig.Elapse(2 * time.Minute)
		j.Is(t, "bad 1", "slow", "before", "bad 2", "after")

		// These two arrive in one batch, whose insert stores only the second.
		testrig.MustDo(t, r.Stop(t.Context()))
		newest := laterCopy(second, "newest")
		newest.ID = cap.NewID()
		newest.Headers[transport.HeaderID] = newest.ID
		r.Queue.Inject(laterCopy(second, "overtaken"))
		r.Queue.Inject(newest)
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.Elapse(time.Minute)
		j.Is(t, "bad 1", "slow", "before", "bad 2", "after", "newest")
		failed, err := r.MustOperator(t).Read(t.Context(), operator.Received, testrig.Only(t, r.MustOperator(t), operator.Received, operator.Failed).ID)
		if err != nil || string(failed.Body) != `"overtaken"` || !strings.Contains(failed.LastError, "a later message of its key was stored first") {
			t.Errorf("the failed message is %+v, %v", failed, err)
		}
	})
}

func TestNewPublicationReplacesAFailureOfAnOldVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		old := testrig.Running(t, cap.Options{}, subscribe.To("t", refusingBad(j)))
		first := requestAgain(t, old, "bad")
		testrig.MustDo(t, old.Stop(t.Context()))
		old.Queue = testrig.NewQueue()
		r := old.Again(t, successor(), subscribe.To("t", refusingBad(j))).Started(t)
		inject(r, first)
		second := laterCopy(first, "good")
		inject(r, second, first, second)
		j.Is(t, "bad", "good")
		if row := r.Row(t, storage.Inbox); row.Version != "v2" || row.Status != storage.Succeeded {
			t.Errorf("the row is %+v", row)
		}
	})
}

func TestNewPublicationThatArrivedWithoutItsSubscriptionRuns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", refusingBad(j)))
		second := laterCopy(requestAgain(t, r, "bad"), "good")
		m, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
		testrig.MustDo(t, err)
		_, err = m.Accept(t.Context(), &storage.Record{
			ID: storage.ID{1}, Version: "v1", Group: "test", Topic: "t", MessageID: second.ID, Headers: wire.EncodeHeaders(second.Headers), Body: second.Body,
		})
		testrig.MustDo(t, err)
		testrig.Elapse(time.Minute)
		j.Is(t, "bad", "good")
		r.Row(t, storage.Inbox)
	})
}

func TestNewPublicationIsStoredBeforeItsAcknowledgement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), testrig.New(t, cap.Options{})
		var lookups atomic.Int64
		var down atomic.Bool
		store := faultstore.Wrap(r.Store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "FindFailed" {
				lookups.Add(1)
			}
			if c.Method == "Supersede" && down.Load() {
				return testrig.ErrInjected
			}
			return nil
		}})
		r = r.Again(t, cap.Options{Storage: store}, subscribe.To("t", refusingBad(j))).Started(t)
		first := requestAgain(t, r, "bad")
		if lookups.Load() != 0 {
			t.Errorf("a new message has caused %d lookups", lookups.Load())
		}
		down.Store(true)
		inject(r, laterCopy(first, "good"))
		testrig.MustDo(t, r.Stop(t.Context()))
		j.Is(t, "bad")
		down.Store(false)
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.Elapse(time.Minute)
		j.Is(t, "bad", "good")
	})
}

func TestNewPublicationsOfOneKeyInOneBatchAllRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", refusingBad(j), subscribe.Ordered()))
		for _, body := range []string{"bad 1", "bad 2", "bad 3", "bad 4"} {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body, cap.WithKey("customer")))
		}
		testrig.Elapse(3 * time.Second)
		testrig.MustDo(t, r.Stop(t.Context()))
		for _, m := range r.Queue.Sent() {
			r.Queue.Inject(laterCopy(m, "good"+string(m.Body[4:6])))
		}
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.Elapse(time.Minute)
		j.Is(t, "bad 1", "bad 2", "bad 3", "bad 4", "good 1", "good 2", "good 3", "good 4")
	})
}

func TestNewPublicationLeavesTheFailedMessageOfAnotherTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{TenantHeader: "tenant"}, subscribe.To("t", refusingBad(j)))
		requestAgain(t, r, "bad of a", cap.WithHeader("tenant", "a"))
		requestAgain(t, r, "of b", cap.WithHeader("tenant", "b"))
		requestAgain(t, r, "of a", cap.WithHeader("tenant", "a"))
		j.Is(t, "bad of a", "of a")
		if kept := reusedIDs(r); len(kept) != 1 || string(kept[0].Body) != `"of b"` {
			t.Errorf("kept as failed: %+v", kept)
		}
	})
}

func TestGivingUpAlsoCancelsTheEarlierPublications(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(_ context.Context, s string) error {
			j.Add(s)
			return subscribe.Snooze(6 * time.Hour)
		}))
		requestAgain(t, r, "first")
		dropped := requestAgain(t, r, "second")
		testrig.Elapse(time.Hour)
		testrig.Done(t, 1)(r.MustOperator(t).GiveUpMatching(t.Context(), operator.Filter{Box: operator.Received, MessageID: uniqueID()}, operator.Bulk{}))
		inject(r, dropped)
		requestAgain(t, r, "third")
		j.Is(t, "first", "third")
	})
}

func TestNewPublicationStaysFailedBehindALaterMessageOfASibling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", refusingBad(j)), subscribe.To("u", refusingBad(j)))
		first := requestAgain(t, r, "bad", cap.WithKey("k"))

		// These two arrive in one batch, whose insert stores only the second.
		testrig.MustDo(t, r.Stop(t.Context()))
		newest := laterCopy(first, "newest")
		newest.ID = cap.NewID()
		newest.Topic = "u"
		newest.Headers[transport.HeaderID] = newest.ID
		newest.Headers[transport.HeaderTopic] = newest.Topic
		r.Queue.Inject(laterCopy(first, "overtaken"))
		r.Queue.Inject(newest)
		testrig.MustDo(t, r.Start(t.Context()))
		testrig.Elapse(time.Minute)
		j.Is(t, "bad", "newest")
	})
}
