package enginetest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

const oneDay = 24 * time.Hour

// restartAfter stops a bus for a time, because days of polls would make a test slow. It returns once the bus has
// deleted the expired rows.
func restartAfter(t *testing.T, r *testrig.Rig, d time.Duration) {
	t.Helper()
	testrig.MustDo(t, r.Stop(t.Context()))
	testrig.Elapse(d)
	testrig.MustDo(t, r.Start(t.Context()))
	testrig.Elapse(6 * time.Minute)
}

func TestFailedMessageStaysUntilAnOperatorActs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(_ context.Context, s string) error {
			if s == "given up" {
				return subscribe.Snooze(time.Hour)
			}
			return subscribe.Reject(errors.New("refused"))
		}))
		o, givenUp := r.MustOperator(t), cap.NewID()
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "rejected"))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "given up", cap.WithID(givenUp)))
		inject(r, &transport.Message{ID: "faulty", Topic: "t", Headers: map[string]string{"huge": strings.Repeat("x", 2<<20)}})
		testrig.Done(t, 1)(o.GiveUpMatching(t.Context(), operator.Filter{Box: operator.Received, MessageID: givenUp}, operator.Bulk{}))
		for _, step := range []struct {
			after time.Duration
			rows  int
		}{{14 * oneDay, 3}, {2 * oneDay, 2}, {3650 * oneDay, 2}} {
			restartAfter(t, r, step.after)
			if rows, notes := r.Store.Records(storage.Inbox), r.Health(t.Context()).Notes; len(rows) != step.rows || !testrig.AnyHas(notes, "failed") {
				t.Errorf("after another %s, the inbox has %d rows, want %d; the notes are %q", step.after, len(rows), step.rows, notes)
			}
		}
	})
}

func TestMessageWithoutASubscriberIsKeptAndKeepsItsID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, r := testrig.NewJournal(), testrig.Running(t, cap.Options{})
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "first", cap.WithID(uniqueID())))
		restartAfter(t, r, 16*oneDay)
		restartAfter(t, r, 60*oneDay)
		testrig.Only(t, r.MustOperator(t), operator.Published, operator.Failed)
		if err := r.Publish(t.Context(), cap.NoTx, "t", "second", cap.WithID(uniqueID())); !errors.Is(err, cap.ErrDuplicate) {
			t.Errorf("Publish beside the failed outbox row: %v", err)
		}
		r.Again(t, cap.Options{}, subscribe.To("t", j.Handler)).Started(t)
		testrig.Done(t, 1)(r.MustOperator(t).Requeue(t.Context(), operator.Published, uniqueID()))
		testrig.Elapse(time.Minute)
		j.Is(t, "first")
	})
}

func TestWaitForASubscriberCountsFromTheDueTime(t *testing.T) {
	t.Parallel()
	const delay = 30 * oneDay
	for name, options := range map[string]func() []cap.PublishOption{
		"a delay":    func() []cap.PublishOption { return []cap.PublishOption{cap.WithDelay(delay)} },
		"a due time": func() []cap.PublishOption { return []cap.PublishOption{cap.WithDueAt(time.Now().Add(delay))} },
		"a timer":    func() []cap.PublishOption { return []cap.PublishOption{cap.WithDelay(delay), cap.WithTimer("name")} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, r := testrig.NewJournal(), testrig.Running(t, cap.Options{Timers: true})
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "job", options()...))
				restartAfter(t, r, delay)
				restartAfter(t, r, 14*oneDay)
				testrig.Only(t, r.MustOperator(t), operator.Published, operator.Retrying)
				r.Again(t, cap.Options{}, subscribe.To("t", j.Handler)).Started(t)
				testrig.Elapse(6 * time.Minute)
				j.Is(t, "job")
				if sent := r.Queue.Sent()[0]; sent.Headers[wire.HeaderDelay] != "" {
					t.Errorf("the message is sent with %v", sent.Headers)
				}
			})
		})
	}
}

func TestWaitForASubscriberEnds(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]cap.PublishOption{
		"after a delay":          cap.WithDelay(oneDay),
		"despite a copied delay": cap.WithHeader(wire.HeaderDelay, cap.NewID()+" 720h0m0s"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := testrig.Running(t, cap.Options{})
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "job", option))
				restartAfter(t, r, 16*oneDay)
				testrig.Only(t, r.MustOperator(t), operator.Published, operator.Failed)
			})
		})
	}
}
