package cap_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestTypedTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		issued := cap.Topic[testrig.Invoice]{Name: "issued", Key: func(i testrig.Invoice) string { return i.ID }}
		booked, j := cap.Topic[int]{Name: "booked"}, testrig.NewJournal()
		sub := issued.To(func(ctx context.Context, i testrig.Invoice) error {
			info, _ := subscribe.InfoFromContext(ctx)
			j.Add("key " + info.Message.Headers[transport.HeaderKey])
			return booked.Publish(ctx, nil, i.Amount)
		})
		r := testrig.Running(t, cap.Options{}, sub, booked.ToBatch(func(ctx context.Context, amounts []int) error {
			for _, amount := range amounts {
				j.Add(fmt.Sprint("booked ", amount))
			}
			return ctx.Err()
		}))
		testrig.MustDo(t, issued.PublishOn(t.Context(), r, cap.NoTx, testrig.Invoice{ID: "a", Amount: 1}))
		testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, issued.Outgoing(testrig.Invoice{ID: "b", Amount: 2}, cap.WithKey("given"))))
		if err := issued.PublishOn(t.Context(), r, cap.NoTx, testrig.Invoice{}); err == nil {
			t.Error("an empty key is accepted")
		}
		testrig.Elapse(time.Second)
		if got := j.Sorted(); !slices.Equal(got, []string{"booked 1", "booked 2", "key a", "key given"}) {
			t.Errorf("handled %q", got)
		}
		if !strings.Contains(sub.String(), "topic_test.go") {
			t.Errorf("the subscription is %s", sub)
		}
	})
}

func TestPublishedCloudEventReachesAHandlerOfItsType(t *testing.T) {
	t.Parallel()
	type ref struct{ ID string } // it also fits the event's attributes
	for _, mode := range []cloudevent.Mode{cloudevent.Structured, cloudevent.BinaryKafka} {
		synctest.Test(t, func(t *testing.T) {
			j, id := testrig.NewJournal(), cap.NewID()
			r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, v ref) error {
				info, _ := subscribe.InfoFromContext(ctx)
				e, _ := cloudevent.Read(info.Message)
				return j.Handler(ctx, fmt.Sprint(v, e.ID == id, e.Time.IsZero(), " ", e.Type, " ", e.DataContentType))
			}))
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", ref{"order"}, cap.WithID(id), cap.WithCloudEvent(cloudevent.Event{Source: "/shop"}, mode)))
			testrig.Elapse(time.Second)
			testrig.WantOneWith(t, j.All(), "{order} true false t application/json")
			if err := r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithCloudEvent(cloudevent.Event{}, mode)); err == nil {
				t.Error("an event without a source is accepted")
			}
		})
	}
}
