package enginetest

import (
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

// sendCopies sends messages with the id of one order, as a transport delivers those that have arrived on
// another topic than their headers name. An empty topic stands for the order's own.
func sendCopies(t *testing.T, r *testrig.Rig, arrivedOn string, texts ...string) {
	t.Helper()
	headers := map[string]string{transport.HeaderID: "order", transport.HeaderSentTime: "2000-01-01T00:00:00Z"}
	if arrivedOn != "" {
		wire.MarkArrival(headers, arrivedOn)
	}
	for _, text := range texts {
		sendForeign(t, r, "order", `"`+text+`"`, headers)
	}
}

func TestRemedyForCopiedHeadersHandlesEachMessageOnce(t *testing.T) {
	t.Parallel()
	for _, opts := range []cap.Options{{}, {KeepOnlyIDsFor: 30 * 24 * time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			j := testrig.NewJournal()
			r := testrig.Running(t, opts, subscribe.To("t", j.Handler))
			sendCopies(t, r, "t", "a", "b", "a", "b")
			j.Is(t, "a")
			testrig.WantOneWith(t, failuresOf(r), `retry this one to handle it, and add "t" to Options.ForeignTopics`)

			testrig.MustDo(t, r.Stop(t.Context()))
			opts.ForeignTopics = []string{"t"}
			r = r.Again(t, opts, subscribe.To("t", j.Handler)).Started(t)
			op, err := r.Operator()
			testrig.MustDo(t, err)
			_, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
			testrig.MustDo(t, err)
			testrig.Elapse(time.Minute)
			sendCopies(t, r, "t", "a", "b", "c", "c")
			j.Is(t, "a", "b", "c")
		})
	}
}

func TestForeignTopicsReplacesACopiedTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		orders, items := testrig.NewJournal(), testrig.NewJournal()
		subs := []subscribe.Subscription{subscribe.To("t", orders.Handler), subscribe.To("item", items.Handler)}
		r := testrig.Running(t, cap.Options{KeepOnlyIDsFor: 30 * 24 * time.Hour}, subs...)
		sendCopies(t, r, "", "order")
		sendCopies(t, r, "item", "a")
		testrig.WantOneWith(t, failuresOf(r), `a retry would handle it as "t"; add "item" to Options.ForeignTopics`)

		testrig.MustDo(t, r.Stop(t.Context()))
		r = r.Again(t, cap.Options{ForeignTopics: []string{"#"}, MapForeign: func(m *cap.Message) (transport.Identity, error) {
			return transport.Identity{ID: strings.ToLower(string(m.Body))}, nil
		}}, subs...).Started(t)
		sendCopies(t, r, "", "order")
		sendCopies(t, r, "item", "a", "b", "B")
		orders.Is(t, "order")
		items.Is(t, "a", "b")
	})
}

func TestDuplicateThatTookAnotherRouteIsDropped(t *testing.T) {
	t.Parallel()
	for _, opts := range []cap.Options{{}, {KeepOnlyIDsFor: 30 * 24 * time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			r := testrig.Running(t, opts, subscribe.To("t", testrig.NewJournal().Handler))
			sendCopies(t, r, "", "order")
			sendCopies(t, r, "t", "order")
			sendForeign(t, r, "order", `"order"`, map[string]string{
				transport.HeaderID: "order", transport.HeaderSentTime: "now", wire.HeaderArrivedOn: "order dead", "x-first-death-queue": "q",
			})
			if r.Row(t, storage.Inbox).State() != storage.StateSucceeded {
				t.Error("the message has not succeeded")
			}
		})
	}
}

func TestOriginalIsKeptIfACopyOfItsHeadersCameFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", testrig.NewJournal().Handler))
		sendCopies(t, r, "item", "a")
		sendCopies(t, r, "", "order", "order")
		testrig.WantOneWith(t, failuresOf(r), `"order": `)
	})
}

func TestOtherBodyIsKeptAfterTheFirstWasCompacted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first, second := testrig.NewJournal(), testrig.NewJournal()
		r := testrig.Running(t, cap.Options{KeepOnlyIDsFor: 30 * 24 * time.Hour},
			subscribe.To("t", first.Handler, subscribe.Name("first")), subscribe.To("t", second.Handler, subscribe.Name("second")))
		sendCopies(t, r, "", "a", "a")
		sendForeign(t, r, "order", `"a second publication"`, map[string]string{transport.HeaderID: "order", transport.HeaderSentTime: "2000-01-02T00:00:00Z"})
		if failed := failuresOf(r); len(failed) > 0 {
			t.Fatalf("duplicates have failed: %q", failed)
		}

		sendCopies(t, r, "", "b", "b", "a")
		op, err := r.Operator()
		testrig.MustDo(t, err)
		_, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
		testrig.MustDo(t, err)
		testrig.Elapse(time.Minute)
		sendCopies(t, r, "", "a", "b")
		first.Is(t, "a", "b")
		second.Is(t, "a", "b")
		if failed := failuresOf(r); len(failed) > 0 {
			t.Errorf("duplicates have failed: %q", failed)
		}
	})
}
