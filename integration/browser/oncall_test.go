package browser

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/proto"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestWorkersAreRaisedAndRestored(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	var started atomic.Int64
	finish := make(chan struct{})
	defer close(finish)
	bus := harness.StartBus(t, harness.NewStore(t, "postgres"), memqueue.New(memqueue.Config{}), withLongLease, harness.WithSubscriptions(
		harness.Subscribe("order.placed", func(context.Context, order) error {
			started.Add(1)
			<-finish
			return nil
		}, subscribe.Name("mail"), subscribe.Concurrency(2), subscribe.Timeout(time.Hour))))
	for id := range int64(50) {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", order{ID: id}))
	}
	wantStarted := func(calls int64) {
		testwait.Eventually(t, "every worker has a call", func() bool { return started.Load() == calls })
	}
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)
	const row = "[data-subscriber=mail]"

	wantStarted(2)
	b.visit("subscriptions")
	b.follow(row+" a", "Workers")
	b.MustElement("[name=workers]").MustSelectAllText().MustInput("16")
	b.MustElement("[name=reason]").MustInput("spring sale")
	b.inspect("workers-form")
	b.follow("main button", "Confirm")
	b.see(row, "16 (the program sets 2)")
	b.see(row, "applied on 1 of 1")
	wantStarted(16)
	b.inspect("workers-raised")

	b.follow(row+" button", "Restore workers")
	op, err := bus.Operator()
	harness.Must(t, err)
	testwait.Eventually(t, "the instance has two workers again", func() bool {
		instances, err := op.Instances(t.Context())
		return err == nil && instances[0].States[0].Workers == 2
	})
	for range 16 {
		finish <- struct{}{}
	}
	wantStarted(18)
	b.follow("nav a", "Audit log")
	b.see("main", "spring sale")
	b.see("main", "restore-workers")
	wantStarted(18)
}

// withLongLease keeps a starting browser from costing the bus its lease, which would repeat calls.
func withLongLease(o *cap.Options) { o.FallbackWindow = time.Minute }

func TestAStuckMessageLeadsToItsBlocker(t *testing.T) { //nolint:paralleltest // several browsers at once starve the servers
	var fixed atomic.Bool
	handle := func(context.Context, order) error {
		if !fixed.Load() {
			return subscribe.Reject(errors.New("no such customer"))
		}
		return nil
	}
	inOrder := []subscribe.Option{subscribe.OrderedWith("orders"), subscribe.HoldOnFailure()}
	bus := harness.StartBus(t, harness.NewStore(t, "postgres"), memqueue.New(memqueue.Config{}), withLongLease, harness.WithSubscriptions(
		harness.Subscribe("order.placed", handle, inOrder...), harness.Subscribe("order.shipped", handle, inOrder...)))
	stuck := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.placed", order{ID: 17}, cap.WithKey("order-17")))
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.shipped", order{ID: 17}, cap.WithKey("order-17"), cap.WithID(stuck)))
	base, _ := serve(t, dashboard.Config{Bus: bus})
	b := openBrowser(t, base)
	harness.Must(t, proto.EmulationSetTimezoneOverride{TimezoneID: "Asia/Shanghai"}.Call(b))

	testwait.Eventually(t, "the message is in the inbox", func() bool {
		b.visit("message?id=" + stuck)
		return b.MustHas("#waiting")
	})
	b.see("#waiting", "no such customer")
	b.wantTexts("#flow [data-zone]", "Asia/Shanghai")
	b.MustEval(`() => getSelection().selectAllChildren(document.querySelector("h1"))`)
	b.see("#frozen:not([hidden])", "does not refresh")
	b.inspect("waiting")
	b.MustEval(`() => getSelection().removeAllRanges()`)
	b.MustElement("#frozen[hidden]")

	b.follow("#waiting a", "order.placed")
	b.see("#waiting", "holds its key")
	fixed.Store(true)
	b.follow("main button", "Retry")
	b.visit("message?id=" + stuck)
	b.see("h1", "succeeded")
	b.wantTexts("#waiting", "")
}
