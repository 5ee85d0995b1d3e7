package cap_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// sendCopies sends messages with the id of one order, as a transport delivers those that have arrived on
// another topic than their headers name. An empty topic stands for the order's own.
func (r *rig) sendCopies(t *testing.T, arrivedOn string, texts ...string) {
	t.Helper()
	headers := map[string]string{transport.HeaderID: "order", transport.HeaderSentTime: "2000-01-01T00:00:00Z"}
	if arrivedOn != "" {
		wire.MarkArrival(headers, arrivedOn)
	}
	for _, text := range texts {
		r.sendForeign(t, "order", `"`+text+`"`, headers)
	}
}

func TestRemedyForCopiedHeadersHandlesEachMessageOnce(t *testing.T) {
	t.Parallel()
	for _, opts := range []cap.Options{{}, {KeepOnlyIDsFor: 30 * 24 * time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			j := newJournal()
			r := running(t, opts, subscribe.To("t", j.handler))
			r.sendCopies(t, "t", "a", "b", "a", "b")
			j.is(t, "a")
			wantOneWith(t, r.failures(), `retry this one to handle it, and add "t" to Options.ForeignTopics`)

			mustDo(t, r.Stop(t.Context()))
			opts.ForeignTopics = []string{"t"}
			r = r.again(t, opts, subscribe.To("t", j.handler)).start(t)
			op, err := r.Operator()
			mustDo(t, err)
			_, err = op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
			mustDo(t, err)
			elapse(time.Minute)
			r.sendCopies(t, "t", "a", "b", "c", "c")
			j.is(t, "a", "b", "c")
		})
	}
}

func TestForeignTopicsReplacesACopiedTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		orders, items := newJournal(), newJournal()
		subs := []subscribe.Subscription{subscribe.To("t", orders.handler), subscribe.To("item", items.handler)}
		r := running(t, cap.Options{KeepOnlyIDsFor: 30 * 24 * time.Hour}, subs...)
		r.sendCopies(t, "", "order")
		r.sendCopies(t, "item", "a")
		wantOneWith(t, r.failures(), `a retry would handle it as "t"; add "item" to Options.ForeignTopics`)

		mustDo(t, r.Stop(t.Context()))
		r = r.again(t, cap.Options{ForeignTopics: []string{"#"}, MapForeign: func(m *cap.Message) (transport.Identity, error) {
			return transport.Identity{ID: strings.ToLower(string(m.Body))}, nil
		}}, subs...).start(t)
		r.sendCopies(t, "", "order")
		r.sendCopies(t, "item", "a", "b", "B")
		orders.is(t, "order")
		items.is(t, "a", "b")
	})
}

func TestDuplicateThatTookAnotherRouteIsDropped(t *testing.T) {
	t.Parallel()
	for _, opts := range []cap.Options{{}, {KeepOnlyIDsFor: 30 * 24 * time.Hour}} {
		synctest.Test(t, func(t *testing.T) {
			r := running(t, opts, subscribe.To("t", newJournal().handler))
			r.sendCopies(t, "", "order")
			r.sendCopies(t, "t", "order")
			r.sendForeign(t, "order", `"order"`, map[string]string{
				transport.HeaderID: "order", transport.HeaderSentTime: "now", wire.HeaderArrivedOn: "order dead", "x-first-death-queue": "q",
			})
			if r.row(t, storage.Inbox).State() != storage.StateSucceeded {
				t.Error("the message has not succeeded")
			}
		})
	}
}

func TestOriginalIsKeptIfACopyOfItsHeadersCameFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, cap.Options{}, subscribe.To("t", newJournal().handler))
		r.sendCopies(t, "item", "a")
		r.sendCopies(t, "", "order", "order")
		wantOneWith(t, r.failures(), `"order": `)
	})
}
