package browser

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

// inspectInBothLanguages ends in English.
func (b *tab) inspectInBothLanguages(name string) {
	b.t.Helper()
	b.inspect(name)
	b.follow(".tools a", "中文")
	b.inspect(name + "-chinese")
	b.follow(".tools a", "English")
}

func TestFailuresAndMessagesStayLiveExceptUnderAnInput(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	testenv.Full(t)
	var deployed atomic.Bool
	hanging, release := context.WithCancel(t.Context())
	defer release()
	charge := func(_ context.Context, o order) error {
		if !deployed.Load() {
			return subscribe.Reject(errors.New("no such customer"))
		}
		if o.ID == 1 {
			return subscribe.RetryAfter(time.Hour, errors.New("timeout"))
		}
		return nil
	}
	hang := func(context.Context, order) error {
		<-hanging.Done()
		return nil
	}
	bus := harness.StartBus(t, harness.NewStore(t, "postgres"), nil, harness.NewRabbit(t).Options, withLongLease, harness.WithSubscriptions(
		harness.Subscribe("order.placed", charge, subscribe.Name("charge")),
		harness.Subscribe("order.placed", hang, subscribe.Name("mail"), subscribe.Concurrency(2), subscribe.RateLimit(100, time.Minute), subscribe.Timeout(time.Hour))))
	place := func(id int64) { harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", order{ID: id})) }
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)

	b.visit("failures")
	b.see(".empty", "No failures here")
	place(1)
	b.see("#causes .count", "1")
	b.see("#failure-counts .failed", "1")

	b.visit("messages?from=2020-01-01T10:00:00") // the field drops the seconds, which is no input
	b.see("main .badge", "running")
	b.inspectInBothLanguages("live-messages")
	for i, use := range []string{
		`(on) => { document.querySelector("[name=id]").checked = on }`,
		`(on) => { document.querySelector("select").selectedIndex = on ? 1 : 0 }`,
		`(on) => { document.querySelector("[name=subscriber]").value = on ? "cha" : "" }`,
	} {
		b.renewTimeout()
		b.MustEval(use, true)
		place(int64(i) + 2)
		b.MustElement("#frozen:not([hidden])")
		if rows := len(b.MustElements("[name=id]")); rows != 2*(i+1) {
			t.Errorf("the list has %d rows after %s, so it was replaced", rows, use)
		}
		b.MustEval(use, false)
		b.MustElement("#frozen[hidden]")
		testwait.Eventually(t, "the list has the new rows", func() bool { return len(b.MustElements("[name=id]")) == 2*(i+2) })
	}

	b.follow("nav a", "Subscriptions")
	b.see("[data-subscriber=mail]", "2 of 2 workers busy")
	b.inspectInBothLanguages("live-subscriptions")
	b.follow("[data-subscriber=mail] a", "Workers")
	b.see("#limits", "100 per 1 min")
	b.inspectInBothLanguages("live-workers")

	b.follow("nav a", "Failures")
	b.inspect("live-failures")
	b.follow("main a", "Retry all")
	deployed.Store(true)
	b.follow("main button", "Confirm")
	b.see("#outcome .alarm[href*=retrying]", "1")
	b.inspectInBothLanguages("live-result")
	b.follow("main a.button", "Back")
	b.see(".empty", "being retried after an error: 1")
	b.inspectInBothLanguages("live-retrying")
	b.follow("nav a", "Overview")
	b.see(".problems", "being retried after an error: 1")
	b.inspectInBothLanguages("live-overview")

	b.follow("nav a", "Subscriptions")
	b.MustElement("[name=reason]").MustInput("bounces")
	b.follow("main button", "Pause the group")
	b.see("main", "paused on 1 of 1")
	testwait.Eventually(t, "the group has stopped receiving", func() bool { return bus.Health(t.Context()).Groups[0].Receivers == 0 })
	waiting := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", order{ID: 9}, cap.WithID(waiting)))
	b.visit("message?box=published&id=" + waiting)
	b.see(".paused-group", "waits in the broker")
	b.see("#flow", "Waiting in the broker")
	b.inspectInBothLanguages("live-paused")
}
