package browser

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestOvertakenMessagesAreListedAndTheCountsFollowARetry(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	var fixed atomic.Bool
	handle := func(_ context.Context, o order) error {
		if o.Note == "old" && !fixed.Load() {
			return subscribe.Reject(errors.New("a bad release"))
		}
		return nil
	}
	store := harness.NewStore(t, "postgres")
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), withLongLease, harness.WithSubscriptions(harness.Subscribe("price", handle)))
	later := cap.NewID()
	for i := range 10 {
		key := cap.WithKey("product-" + strconv.Itoa(i))
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "price", order{Note: "old"}, key))
		if i >= 2 {
			later = cap.NewID()
			harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "price", order{Note: "new"}, key, cap.WithID(later)))
		}
	}
	harness.WaitStoreIdle(t, store)
	fixed.Store(true)
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)

	b.visit("failures")
	b.see("#failed-count", "10")
	b.follow("main a", "Retry all")
	b.see("#overtaken", "or may have: 8")
	b.see(".overtaken-messages", "and 3 more")
	b.wantNo("main", "Skipped")
	b.inspect("overtaken-confirm")
	b.MustSetViewport(375, 560, 1, false)
	const headings = `() => [...document.querySelectorAll(".overtaken-messages tbody tr:first-child td")].map((e) => getComputedStyle(e, "::before").content).join()`
	if got := b.MustEval(headings).Str(); got != `"Message","Key","Later message","Reason"` {
		t.Errorf("on a phone, the headings are %s", got)
	}
	b.follow("main a", "Show all")
	b.see(".overtaken-messages", later)
	b.inspect("overtaken-list")
	b.visit("failures")
	b.follow("main a", "Retry all")
	b.see("#overtaken", "or may have: 8")
	b.follow("main button", "Confirm")
	b.see("h1", "finished")
	b.see("#overtaken", "or may have: 8")
	b.see(".overtaken-messages", "and 3 more")
	b.wantNo("main", "Skipped")
	b.inspect("overtaken-result")
	b.follow("main a", "Back")
	b.wantNo("#failed-count", "10")
	b.see("#failed-count", "8")

	b.follow("main a", "Retry all")
	b.follow("main a", "Include them")
	b.see("#included", "out of order: 8")
	b.inspect("overtaken-included")
	b.MustElement("[name=overtaken]").MustClick()
	b.follow("main button", "Confirm")
	b.see("#included", "as confirmed: 8")
	b.see(".overtaken-messages", later)
	b.inspect("overtaken-included-result")
	b.visit("audit?lang=zh")
	b.see("main", "8 条未按顺序")
}

func TestABlockedKeyLeadsToItsMessagesWhichAreGivenUp(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	var attempts atomic.Int64
	snooze := func(context.Context, order) error { return subscribe.Snooze(time.Hour) }
	fail := func(context.Context, order) error {
		attempts.Add(1)
		return subscribe.RetryAfter(2*time.Second, errors.New("the gateway is down"))
	}
	bus := harness.StartBus(t, harness.NewStore(t, "postgres"), memqueue.New(memqueue.Config{}), withLongLease,
		harness.WithSubscriptions(harness.Subscribe("order.shipped", snooze), harness.Subscribe("order.placed", fail)),
		func(o *cap.Options) {
			o.FailedRetryCount = 10_000
			o.Schedules = []cap.Schedule{{Name: "nightly", Every: 24 * time.Hour, Topic: "order.shipped"}}
		})
	first := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.shipped", order{}, cap.WithKey("order-17"), cap.WithID(first)))
	for range 200 {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.shipped", order{}, cap.WithKey("order-17")))
	}
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)

	b.visit("")
	b.see("#blocked [data-label]", "200")
	b.see("#blocked", "planned wait")
	b.see("#blocked h2", "· 1")
	b.inspect("blocked-keys")
	b.follow("#blocked a", "order-17")
	b.see(".rows tbody tr:first-child", first)
	b.inspect("messages-of-a-key")

	op, err := bus.Operator()
	harness.Must(t, err)
	_, err = op.PauseSchedule(t.Context(), operator.ScheduleID{Name: "nightly"}, "migration")
	harness.Must(t, err)
	const failing = 60
	for range failing {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", order{}))
	}
	b.visit("")
	b.see(".problems", "Schedule nightly was paused")
	b.see(".problems", "after an error: 60")
	b.visit("messages?state=retrying")
	b.follow("main a", "Give up all")
	b.see("#count", "60")
	counted := attempts.Load()
	testwait.Eventually(t, "the messages are attempted again", func() bool { return attempts.Load() > counted+failing })
	b.follow("main button", "Confirm")
	b.see("h1", "finished")
	b.see("#count", "60")
}
