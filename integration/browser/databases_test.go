package browser

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestSearchFlowsAndBulkChanges(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	for _, kind := range []string{"postgres", "mariadb", harness.MongoDB} { //nolint:paralleltest // as above
		t.Run(kind, func(t *testing.T) { searchAndRepair(t, kind) })
	}
}

func TestOnMySQL(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.RerunOnMySQL(t, "TestSearchFlowsAndBulkChanges/mariadb")
}

func searchAndRepair(t *testing.T, kind string) { //nolint:thelper // the test itself
	var checkout harness.StuckSaga
	var fixed atomic.Bool
	store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), withLongLease, harness.WithSubscriptions(append(checkout.Subscriptions(),
		subscribe.To("order.placed", func(ctx context.Context, o order) error { return cap.Publish(ctx, nil, "order.paid", o) }, subscribe.Group("billing")),
		subscribe.To("order.noted", func(context.Context, order) error { return nil }, subscribe.Group("notes")),
		subscribe.To("order.paid", func(context.Context, order) error {
			if !fixed.Load() {
				return subscribe.Reject(errors.New("no carrier"))
			}
			return nil
		}, subscribe.Group("labels")))...))
	op, err := bus.Operator()
	harness.Must(t, err)
	placed := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", order{ID: 4711, Note: "giftwrap"}, cap.WithID(placed)))
	checkout.Start(t, bus, "order-17")
	harness.WaitStoreIdle(t, store)
	// These matches fill the first page of a search.
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: "order.noted", Msg: order{Note: "giftwrap"}}}, 30)...))
	harness.WaitStoreIdle(t, store)
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)

	b.visit("search?q=giftwrap")
	b.see("#incomplete", "This search is incomplete")
	b.see("tbody tr:first-child", "no carrier")
	b.inspect("search-incomplete")

	b.visit("messages?group=billing")
	b.MustElement("[name=id]").MustClick()
	b.MustElement("#frozen:not([hidden])")
	b.MustSetViewport(375, 560, 1, false)
	const covered = `() => {
		const bar = document.querySelector(".ticked")
		bar.scrollIntoView({ block: "end" })
		return document.querySelector("#frozen").getBoundingClientRect().bottom > bar.getBoundingClientRect().top
	}`
	if b.MustEval(covered).Bool() {
		t.Error("the notice covers the buttons for ticked messages on a phone")
	}
	b.inspect("ticked-notice")
	b.follow(".ticked button", "Delete")
	b.see("#examples", placed)
	b.see("#examples", "giftwrap")
	b.inspectInBothLanguages("confirm-examples")
	b.follow("main button", "Confirm")
	b.see("h1 .badge", "finished")
	b.follow("main a", "Back")
	b.see("main", "No messages match")
	b.visit("message?box=published&id=" + placed)
	b.see("#flow", "no carrier")
	b.see("#flow", "steps may be missing")
	b.inspect("flow-deleted")

	fixed.Store(true)
	b.visit("messages?state=failed")
	b.follow("main a", "Retry all")
	b.see("#count", "1")
	b.see("main .notice", "only its saga can send again")
	b.follow("main button", "Confirm")
	b.see("h1 .badge", "finished")
	b.visit("failures")
	b.see("#causes", "the warehouse is closed")
	b.wantNo("#causes", "Retry all")
	b.follow("#causes a", "newest")
	b.see("main .notice", "only that saga can send it again")
	b.inspect("saga-command")

	commands, err := op.List(t.Context(), operator.Filter{Box: operator.Received, Topic: "release"}, operator.Page{})
	harness.Must(t, err)
	if r, err := op.Retry(t.Context(), operator.Received, commands.Messages[0].ID); err != nil || !errors.Is(r.Err(), operator.ErrSagaCommand) {
		t.Errorf("the retry of the command: %+v, %v", r, err)
	}
	checkout.Fixed.Store(true)
	b.follow("main a", "Open the saga")
	b.follow("main button", "Retry")
	testwait.Eventually(t, "the stock is released", func() bool { return checkout.Released.Load() == 1 })
	b.visit("messages?group=labels")
	b.see("main .badge", "succeeded")
}
