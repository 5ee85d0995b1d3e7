package browser

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

type order struct {
	ID   int64  `json:"id"`
	Note string `json:"note"`
}

// serve mounts the dashboard behind a proxy that changes the host and the path prefix.
func serve(t *testing.T, cfg dashboard.Config) (base string, stop func()) {
	t.Helper()
	cfg.Title, cfg.Authorizer = "shop", dashboard.BasicAuth(dashboard.Account{Name: "ops", Password: "a-long-secret", Role: dashboard.Operator})
	if len(cfg.Services) == 0 { // the test of several services checks the default
		cfg.AnswerTime = testwait.Timeout // a browser can starve the database for seconds
	}
	d, err := dashboard.New(cfg)
	harness.Must(t, err)
	t.Cleanup(d.Close)
	mux := http.NewServeMux()
	mux.Handle("/internal/", d)
	service := httptest.NewServer(mux)
	t.Cleanup(service.Close)
	target, err := url.Parse(service.URL + "/internal")
	harness.Must(t, err)
	proxy := httptest.NewServer(http.StripPrefix("/tools/shop", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}))
	t.Cleanup(proxy.Close)
	return strings.Replace(proxy.URL, "//", "//ops:a-long-secret@", 1) + "/tools/shop/", service.Close
}

func TestFromFailureToSuccess(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	var fixed atomic.Bool
	var charged, unparked atomic.Int64
	handler := func(count *atomic.Int64) func(context.Context, order) error {
		return func(_ context.Context, o order) error {
			if !fixed.Load() {
				return subscribe.Reject(fmt.Errorf("charge order %d: the gateway replied <b>busy</b> with status 503", o.ID))
			}
			count.Add(1)
			return nil
		}
	}
	var checkout harness.StuckSaga
	store, rabbit := harness.NewStore(t, "postgres"), harness.NewRabbit(t)
	bus := harness.StartBus(t, store, nil, rabbit.Options, harness.WithSubscriptions(append(checkout.Subscriptions(),
		harness.Subscribe("order.placed", handler(&charged)),
		harness.Subscribe("order.*", func(context.Context, order) error { return nil }, subscribe.Group("other")),
		harness.Subscribe("order.shipped", handler(&unparked), subscribe.Group("retried"), subscribe.BrokerRetry(1, time.Second)),
	)...))
	publish := func(topic string, id int64, opts ...cap.PublishOption) {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, topic, order{id, "Leave at the door"}, opts...))
	}
	logged := cap.NewID()
	publish("order.placed", 9007199254740993, cap.WithID(logged), cap.WithKey("customer-7"))
	for id := range int64(4) {
		publish("order.placed", 1000+id)
	}
	publish("order.shipped", 1, cap.WithHeader("cap-corr-id", logged))
	publish("order.expired", 1, cap.WithDelay(time.Hour))
	testwait.Eventually(t, "the messages fail", func() bool {
		return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE status = 3") == 5 && rabbit.Ready(t, rabbit.Queue("retried")+".dlq") == 1
	})
	base, stopService := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)

	b.visit("")
	b.see(".chart", "Permanent failures 6")
	b.inspect("overview")
	fixed.Store(true)

	// One message, from its id in a log, with the keyboard.
	b.Keyboard.MustType(input.Slash)
	b.MustInsertText(logged)
	b.leave(func() { b.Keyboard.MustType(input.Enter) })
	b.see("pre.body", `"id": 9007199254740993`)
	b.see(".notice pre", "<b>busy</b>")
	b.see("#related", "order.shipped")
	b.inspect("message")
	b.Keyboard.MustType(input.Tab, input.Enter) // skip to the content
	b.see("main:focus", "Retry")
	b.leave(func() { b.Keyboard.MustType(input.Tab, input.Enter) })
	b.see("h1 .badge", "succeeded")

	// The others, by their cause.
	b.follow("nav a", "Failures")
	b.inspect("failures")
	b.follow("main a[href*=cause]", "Retry all")
	b.see("#count", "4")
	b.inspect("confirm")
	b.follow("main button", "Confirm")
	b.see("h1 .badge", "finished")
	b.inspect("progress")
	testwait.Eventually(t, "each order is charged", func() bool { return charged.Load() == 5 })
	b.visit("failures?group=g")
	b.see(".empty", "No failures")

	b.follow("nav a", "Parked")
	b.inspect("parked")
	testwait.Eventually(t, "the broker has requeued the listed message", func() bool { return rabbit.Ready(t, rabbit.Queue("retried")+".dlq") == 1 })
	b.follow("main button", "Retry")
	testwait.Eventually(t, "the parked message is handled", func() bool { return unparked.Load() == 1 })

	// One saga is retried, another is resolved, and a third is retried by its cause.
	checkout.Start(t, bus, "order-1")
	checkout.Start(t, bus, "order-2")
	checkout.Start(t, bus, "order-3")
	checkout.Fixed.Store(true)
	b.visit("")
	b.follow("main a", "Sagas need attention")
	b.inspect("sagas")
	b.follow("main a", "order-1")
	b.see(".timeline tr:has(svg.refused)", "card declined")
	b.inspect("saga")
	b.follow("main button", "Retry")
	b.see("h1 .badge", "compensated")
	b.visit("saga?name=checkout&id=order-2")
	b.MustEval(`() => { document.querySelector("[name=note]").value = "restocked" }`)
	b.follow("main button", "Confirm")
	b.see(".timeline", "resolved")
	b.visit("sagas")
	b.follow("main a", "Retry all")
	b.see("#count", "1")
	b.inspect("retry-sagas")
	b.follow("main button", "Confirm")
	b.see("h1 .badge", "finished")
	b.visit("saga?name=checkout&id=order-3")
	b.see("h1 .badge", "compensated")

	background := func() string { return b.MustEval(`() => getComputedStyle(document.body).backgroundColor`).Str() }
	before := background()
	b.MustElement("#theme").MustClick()
	for name, path := range map[string]string{
		"messages": "messages", "delayed": "messages?box=published&state=delayed", "subscriptions": "subscriptions", "instances": "instances",
		"audit": "audit", "search": "search?q=customer-7", "error": "message?id=unknown", "empty": "failures?state=retrying", "replay": "confirm?action=replay&group=g",
	} {
		b.visit(path)
		b.inspect(name)
	}
	if background() == before {
		t.Error("the theme was not switched, or not remembered")
	}
	b.follow(".tools a", "中文")
	b.follow("nav a", "概览")
	b.inspect("chinese")
	stopService()
	b.see("#stale:not([hidden])", "刷新失败")
}
