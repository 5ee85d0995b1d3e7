package delivery

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestNamesThatDifferInCaseAreDistinct: topics, groups, names and ids that differ in case, accents
// or spaces at their ends alone are different ones, whatever the database takes
// for equal.
func TestNamesThatDifferInCaseAreDistinct(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		q := memqueue.New(memqueue.Config{})
		words := []string{"order", "Order", "ORDER", "ordér", "i", "I", "ı", "İ", "ss", "ß"}
		var j harness.Journal
		var want []string
		var subs []subscribe.Subscription
		for _, group := range words {
			for _, topic := range words {
				subs = append(subs, subscribe.To(topic, func(ctx context.Context, m *cap.Message) error {
					return j.Handle(ctx, group+" "+topic+" of "+m.Topic+" "+m.ID)
				}, subscribe.Group(group)))
			}
		}
		harness.StartBus(t, store, q, harness.WithSubscriptions(subs...))
		for _, topic := range words {
			for _, id := range []string{"m", "M", "m ", "ḿ"} {
				if n := q.Inject(&transport.Message{ID: id, Topic: topic, Body: []byte("1")}); n != len(words) {
					t.Errorf("%d groups take topic %s", n, topic)
				}
				for _, group := range words {
					want = append(want, fmt.Sprintf("%s %s of %[2]s %s", group, topic, id))
				}
			}
		}
		j.WaitExactly(t, store.DB(), want)
	})
}

// TestRepeatedDeliveries: a message that comes a hundred times, one by one and
// together, is one row and one run in each group; when its row has expired it is
// new again.
func TestRepeatedDeliveries(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		var j harness.Journal
		q := memqueue.New(memqueue.Config{})
		in := func(group string) subscribe.Subscription {
			return subscribe.To("t", func(ctx context.Context, id string) error { return j.Handle(ctx, group+" "+id) }, subscribe.Group(group))
		}
		options := func(o *cap.Options) {
			o.CollectorCleaningInterval = 100 * time.Millisecond
		}
		harness.StartBus(t, store, q, harness.WithSubscriptions(in("a"), in("b")), options)
		deliver := func(n int) {
			m := &transport.Message{ID: "1", Topic: "t", Body: []byte(`"m"`)}
			for _, err := range q.Send(t.Context(), slices.Repeat([]*transport.Message{m}, n)) { // returns when the inbox has them
				harness.Must(t, err)
			}
		}
		rows := "SELECT count(*) FROM cap_received"
		deliver(1)
		j.Wait(t, 2)
		for range 49 {
			deliver(1)
		}
		deliver(50)
		harness.WaitIdle(t, store.DB())
		if n := harness.Int(t, store.DB(), rows); n != 2 {
			t.Errorf("%d rows, want one a group", n)
		}
		j.Exactly(t, []string{"a m", "b m"})
		longAgo := "1"
		if store.DB().Name() == "postgres" {
			longAgo = "'epoch'"
		}
		harness.Must(t, store.DB().Exec("UPDATE cap_received SET expires_at = "+longAgo).Error) // as time does
		testwait.Eventually(t, "the rows have expired", func() bool { return harness.Int(t, store.DB(), rows) == 0 })
		deliver(100)
		harness.WaitIdle(t, store.DB())
		j.Exactly(t, []string{"a m", "a m", "b m", "b m"})
	})
}
