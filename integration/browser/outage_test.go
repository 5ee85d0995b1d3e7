package browser

import (
	"context"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { harness.Main(m, map[string]func(){"hang": runHangingInstance}) }

// hanging subscribes a handler that calls started, and returns when ctx ends.
func hanging(ctx context.Context, topic string, started func()) subscribe.Subscription {
	return subscribe.To(topic, func(context.Context, order) error {
		started()
		<-ctx.Done()
		return nil
	}, subscribe.Group("reports"), subscribe.Timeout(time.Hour))
}

// runHangingInstance is an instance whose handler never returns. It ends with its standard input.
func runHangingInstance() {
	ctx := context.Background()
	store, err := harness.Open("postgres", os.Getenv("GOCAP_TEST_DSN"), 8)
	harness.Check(err)
	rabbit := harness.OpenRabbit(os.Getenv("GOCAP_TEST_BROKER"), os.Getenv("GOCAP_TEST_VERSION"))
	bus, err := cap.New(harness.Options(store, nil, rabbit.Options, withUsualLease, harness.WithSubscriptions(hanging(ctx, "report.doomed", func() { harness.Println("hanging") }))))
	harness.Check(err)
	harness.Check(bus.Start(ctx))
	harness.Check(bus.Publish(ctx, cap.NoTx, "report.doomed", order{}))
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func withUsualLease(o *cap.Options) { o.FallbackWindow = 0 }

func TestAKilledInstanceBesideALiveOne(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	dsn := harness.NewDSN(t, "postgres")
	store := harness.OpenStore(t, "postgres", dsn, 8)
	rabbit := harness.NewRabbit(t)
	doomed := harness.StartChild(t, "hang", "GOCAP_TEST_DSN="+dsn, "GOCAP_TEST_BROKER="+rabbit.URL, "GOCAP_TEST_VERSION="+rabbit.Version)
	doomed.Expect("hanging")

	ctx, release := context.WithCancel(t.Context())
	defer release()
	var started atomic.Bool
	bus := harness.StartBus(t, store, nil, rabbit.Options, withUsualLease, harness.WithSubscriptions(
		hanging(ctx, "report.slow", func() { started.Store(true) }),
		subscribe.To("order.placed", func(context.Context, order) error { return nil }, subscribe.Group("mail"))))
	slow := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "report.slow", order{}, cap.WithID(slow)))
	testwait.Eventually(t, "the live instance has its call", started.Load)
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)
	b.visit("subscriptions")
	b.MustEval(`() => { const form = document.querySelector("[action*='group=mail']"); form.reason.value = "  " }`)
	if b.MustEval(`() => document.querySelector("[action*='group=mail']").checkValidity()`).Bool() {
		t.Error("the form accepts a reason of only spaces")
	}
	b.leave(func() {
		b.MustEval(`() => { const form = document.querySelector("[action*='group=mail']"); form.reason.value = "bounces"; form.requestSubmit() }`)
	})
	b.see("main", "paused on 1 of 1")
	testwait.Eventually(t, "the group has stopped receiving", func() bool {
		return !slices.ContainsFunc(bus.Health(t.Context()).Groups, func(g gocap.GroupHealth) bool { return g.Name == "mail" && g.Receivers > 0 })
	})
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: "order.placed", Msg: order{}}}, 500)...))

	b.visit("instances")
	b.see("#running", "report.doomed")
	b.see("#running", "report.slow")
	doomed.Kill()
	b.renewTimeout()
	b.see("main .badge", "silent")
	b.wantNo("#running", "report.doomed")
	b.inspectInBothLanguages("killed-instances")
	b.MustSetViewport(375, 560, 1, false)
	if !b.MustEval(`() => document.querySelector(".badge.paused").getBoundingClientRect().right <= innerWidth`).Bool() {
		t.Error("the badge of the pause is off screen on a phone")
	}

	testwait.Eventually(t, "the lease of the killed instance has ended", func() bool {
		leases, err := store.Instances(t.Context(), operator.Received, "")
		return err == nil && len(leases) == 1
	})
	b.visit("message?id=" + slow)
	b.see("#waiting", "An attempt has been running for")
	b.inspect("killed-message")
	b.visit("")
	b.see(".problems", "has stopped reporting")
	b.wantNo("#running", "report.doomed")
	b.inspect("killed-overview")
	b.visit("subscriptions")
	b.wantNo("[data-subscriber='report.doomed']", "longest running call")
	b.see(".in-broker", "500")
	b.inspectInBothLanguages("killed-subscriptions")
}

func TestAStoppedDatabaseAmongSeveral(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	server := testenv.StartPostgres(t)
	queue := memqueue.New(memqueue.Config{})
	var checkout harness.StuckSaga
	mail := harness.StartBus(t, harness.OpenStore(t, "postgres", server.DSN, 8), nil, harness.WithQueue(queue), withLongLease, harness.WithSubscriptions(
		subscribe.To("report.due", func(context.Context, struct{}) error { return nil }, subscribe.Group("mail"))))
	orders := harness.StartBus(t, harness.NewStore(t, "sqlite"), nil, harness.WithQueue(queue), withLongLease, harness.WithSubscriptions(checkout.Subscriptions()...), func(o *cap.Options) {
		o.TenantHeader = "tenant"
		o.Schedules = []cap.Schedule{{Name: "report", Every: 90 * time.Minute, Topic: "report.due"}}
	})
	checkout.Start(t, orders, "order-17")
	base, _ := serve(t, dashboard.Config{Services: []dashboard.Service{{Name: "mail", Bus: mail}, {Name: "orders", Bus: orders}}, AnswerTime: testwait.Timeout})
	b := openBrowser(t, base)
	b.visit("schedules")
	b.follow("main a", "Run now")
	b.follow("main button", "Confirm")
	b.see(".switcher summary", "All services")
	b.see(".runs", "succeeded")

	harness.Must(t, server.Stop())
	for _, c := range []struct{ page, text string }{
		{"map", "subscribers unknown"},
		{"schedules", "A service is unavailable"},
		{"sagas", "order-17"},
		{"tenants", "no tenant"},
		{"audit", "run-schedule"},
		{"messages", "Choose a service"},
		{"failures", "Open the saga"},
	} {
		b.visit(c.page)
		b.see(".unavailable", "mail is unavailable")
		b.see(".unavailable details:not([open])", "Error text")
		b.see("main", c.text)
		b.wantNo("main", "no subscriber")
		b.inspectInBothLanguages("stopped-" + c.page)
	}
	b.follow("main a", "Open the saga")
	b.see("main", "the warehouse is closed")
	b.visit("failures?state=retrying")
	b.see(".empty", "The other services have no")
	b.visit("sagas?id=order-17")
	b.see("form #mistake", "give both")
	b.inspect("stopped-mistake")

	b.visit("messages?service=mail")
	b.see("h1", "The request failed")
	b.see("details:not([open])", "Error text")
	b.inspect("stopped-error")
	harness.Must(t, server.Start(t.Context()))
	b.renewTimeout()
	b.see("main", "report.due")
	b.see("title", "Messages")
}
