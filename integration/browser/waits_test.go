package browser

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func ignoreOrder(context.Context, order) error { return nil }

func TestEveryPageNamesThePauseOfASibling(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	bus := harness.StartBus(t, harness.NewStore(t, "postgres"), memqueue.New(memqueue.Config{}), withLongLease, harness.WithSubscriptions(
		harness.Subscribe("order.changed", ignoreOrder, subscribe.Name("charge")), harness.Subscribe("order.changed", ignoreOrder, subscribe.Name("mail")),
		harness.Subscribe("order.shipped", ignoreOrder, subscribe.Name("ship")), saga.Participant("stock.reserve", ignoreOrder, subscribe.Group("stock"))))
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)

	b.visit("subscriptions")
	b.follow("main a", "Pause the group")
	b.see("#participants", "stock.reserve")
	b.inspect("pause-participants")
	b.visit("subscriptions")
	b.follow("[data-subscriber=mail] a", "Pause")
	b.see("main .notice", "charge, ship")
	b.wantNo("main", "whole group")
	b.MustElement("[name=reason]").MustInput("template")
	b.follow("main button", "Confirm")
	b.see("[data-subscriber=mail]", "paused on 1 of 1")
	shipped := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.changed", order{}, cap.WithKey("order-17")))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.shipped", order{}, cap.WithKey("order-17"), cap.WithID(shipped)))
	b.see("[data-subscriber=ship]", "waits for the pause of mail")
	b.inspect("subscriptions-behind-a-pause")
	b.visit("")
	b.see("#blocked", "mail was paused by")
	b.inspect("blocked-by-a-pause")
	b.visit("message?box=received&id=" + shipped)
	b.see("#waiting", "Its key waits for subscription mail")
	b.inspect("message-behind-a-pause")
}

func TestARemovalPushesNoFailureDownAndARefusedEditIsKept(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	reject := func(context.Context, order) error { return subscribe.Reject(errors.New("declined")) }
	store := harness.NewStore(t, "postgres")
	queue := memqueue.New(memqueue.Config{})
	bus := harness.StartBus(t, store, queue, withLongLease, harness.WithSubscriptions(harness.Subscribe("payment", reject)))
	harness.Stop(t, harness.StartBus(t, store, queue, harness.WithSubscriptions(harness.Subscribe("payment", reject),
		harness.Subscribe("parcel", ignoreOrder), harness.Subscribe("report", ignoreOrder, subscribe.Group("night")))))
	payment := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "payment", order{Note: "wrong"}, cap.WithID(payment)))
	for range 3 {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "parcel", order{}))
	}
	op, err := bus.Operator()
	harness.Must(t, err)
	testwait.Eventually(t, "the parcels are stored", func() bool {
		l, err := op.List(t.Context(), operator.Filter{Box: operator.Received, Topic: "parcel"}, operator.Page{})
		return err == nil && len(l.Messages) == 3
	})
	_, err = op.RemoveSubscription(t.Context(), operator.SubscriptionID{Group: "g", Subscriber: "parcel"}, operator.RemoveOptions{})
	harness.Must(t, err)
	base, _ := serve(t, dashboard.Config{Bus: bus, AllowEdit: true})
	b := openBrowser(t, base)

	b.visit("")
	b.see(".unserved", "Group night has had no instance since")
	b.inspect("overview-unserved")
	b.visit("failures")
	b.see("#causes > :first-child", "declined")
	b.see("[data-withdrawn]", "The subscription was removed")
	b.wantNo("[data-withdrawn]", "Retry all")
	b.inspect("failures-after-a-removal")

	b.visit("message?box=received&id=" + payment)
	b.follow("main a", "Edit and retry")
	b.MustElement("textarea").MustSelectText("wrong").MustInput("mine")
	b.follow("main button", "Show the difference")
	m, err := op.Read(t.Context(), operator.Received, payment)
	harness.Must(t, err)
	_, err = op.EditAndRetry(t.Context(), m.ID, operator.Edit{Digest: m.BodyDigest(), Body: []byte("{}")})
	harness.Must(t, err)
	b.follow("main button", "Confirm")
	b.see("[role=alert]", "nothing was changed")
	b.inspect("edit-refused")
	b.follow("main button", "Back to the text")
	if text := b.MustElement("textarea").MustProperty("value").Str(); !strings.Contains(text, "mine") {
		t.Errorf("the editor has %q", text)
	}
}
