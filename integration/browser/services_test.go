package browser

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

// shop is four services, each on another kind of database.
type shop struct {
	services       []dashboard.Service
	fixed          atomic.Bool
	booked, mailed atomic.Int64
}

func startShop(t *testing.T) *shop {
	t.Helper()
	s, rabbit := &shop{}, harness.NewRabbit(t)
	start := func(name, kind string, subs ...subscribe.Subscription) {
		store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
		s.services = append(s.services, dashboard.Service{Name: name, Bus: harness.StartBus(t, store, nil, rabbit.Options, harness.WithSubscriptions(subs...))})
	}
	start("orders", "postgres", subscribe.To("order.paid", func(ctx context.Context, o order) error {
		for o.ID == 290 && !s.fixed.Load() && ctx.Err() == nil {
			time.Sleep(50 * time.Millisecond)
		}
		return ctx.Err()
	}, subscribe.Group("status"), subscribe.Unordered(), subscribe.Timeout(time.Hour)))
	start("billing", "mariadb", subscribe.To("order.placed", func(ctx context.Context, o order) error {
		return cap.Publish(ctx, nil, "order.paid", o, cap.WithKey("account-7"))
	}, subscribe.Group("payments"), subscribe.Concurrency(1)), subscribe.To("order.paid", func(_ context.Context, o order) error {
		if o.ID == 294 && !s.fixed.Load() {
			return subscribe.Reject(errors.New("account 7 is frozen"))
		}
		s.booked.Add(1)
		return nil
	}, subscribe.Group("ledger"), subscribe.Ordered(), subscribe.HoldOnFailure()))
	start("shipping", harness.MongoDB, subscribe.To("order.paid", func(ctx context.Context, o order) error {
		if info, _ := cap.InfoFromContext(ctx); o.ID > 292 && !s.fixed.Load() {
			if info.Attempt == 1 {
				panic("no carrier")
			}
			return subscribe.RetryAfter(time.Hour, fmt.Errorf("print the label of order %d: the carrier replied with status 503", o.ID))
		}
		return cap.Publish(ctx, nil, "parcel.sent", o)
	}, subscribe.Group("labels"), subscribe.Unordered()))
	start("mail", "sqlite", subscribe.To("order.placed", func(_ context.Context, o order) error {
		if o.ID < 293 && !s.fixed.Load() {
			return subscribe.Reject(errors.New("the mail server refused the login"))
		}
		s.mailed.Add(1)
		return nil
	}, subscribe.Group("receipts"), subscribe.BrokerRetry(1, time.Second)))
	t.Cleanup(func() { s.fixed.Store(true) }) // after a failure, Stop would wait for the blocked handler
	return s
}

func TestWhatHappenedToAnOrderInAllServices(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	s := startShop(t)
	orders := s.services[0].Bus
	for id := range int64(6) {
		harness.Must(t, orders.Publish(t.Context(), cap.NoTx, "order.placed", order{290 + id, "Leave at the door"},
			cap.WithHeader("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")))
	}
	base, _ := serve(t, dashboard.Config{Services: s.services, TraceURL: "https://jaeger.example/trace/{trace_id}"})
	b := openBrowser(t, base)
	inspect := b.inspectInBothLanguages

	b.visit("")
	b.see(".problems", "receipts has messages parked in the broker: 3.")
	b.see(".problems", "ledger has keys that wait behind a failed message: 1.")
	b.see("#running", "order.paid")
	inspect("all-overview")
	b.follow("nav a", "Map")
	b.see("#unsubscribed", "parcel.sent")
	b.see(".map a.bad", "ledger")
	inspect("all-map")
	b.follow("nav a", "Subscriptions")
	b.see("h2", "billing ledger")
	b.see("h2", "shipping labels")
	inspect("all-subscriptions")

	b.Keyboard.MustType(input.Slash)
	b.MustInsertText("295")
	b.leave(func() { b.Keyboard.MustType(input.Enter) })
	b.see(".preview", `"id":295`)
	inspect("all-search")
	b.follow("tr:has(.retrying) a", "order.paid")
	b.see("#flow .topic", "published by orders")
	b.see("#flow [aria-current]", "status 503")
	b.see("#attempts", "services_test.go:")
	inspect("all-flow")

	// A locked table marks one service, and the others still answer.
	lock := orders.Options().Storage.(*gormstore.Store).DB().Begin()
	harness.Must(t, lock.Exec("LOCK TABLE cap_received").Error)
	b.visit("failures")
	harness.Must(t, lock.Rollback().Error)
	b.see(".unavailable", "orders is unavailable")
	b.see(".failure", "account * is frozen")
	inspect("all-failures")

	b.follow(".switcher a", "shipping")
	b.visit("messages?service=shipping&state=retrying")
	inspect("all-messages")
	b.MustElement("[name=id]").MustClick()
	b.inspect("all-ticked")
	b.follow(".ticked button", "Erase")
	b.see("#count", "1")
	inspect("all-erase")
	b.follow("main button", "Confirm")
	b.see("h1 .badge", "finished")

	s.fixed.Store(true)
	for _, c := range []struct{ page, button, count string }{
		{"failures?state=retrying&group=labels", "Run all now", "2"}, {"failures?group=ledger", "Retry all", "1"}, {"failures?group=receipts", "Retry all", "3"},
	} {
		b.visit(c.page)
		b.follow("main a", c.button)
		b.see("#count", c.count)
		b.follow("main button", "Confirm")
		b.see("h1 .badge", "finished")
	}
	testwait.Eventually(t, "each order is booked and mailed", func() bool { return s.booked.Load() == 6 && s.mailed.Load() == 6 })
}
