package delivery

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestTenantPassesAFlood(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, opts := range map[string][]subscribe.Option{"unordered": nil, "ordered": {subscribe.Ordered()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			harness.EachDatabase(t, func(t *testing.T, kind string) { t.Helper(); testFlood(t, kind, opts) })
		})
	}
}

// testFlood holds the handlers until the inbox has a flood and, behind it, one message of another tenant.
func testFlood(t *testing.T, kind string, opts []subscribe.Option) {
	t.Helper()
	const flood, keys = 600, 400
	var handled harness.Journal
	gate := make(chan struct{})
	open := sync.OnceFunc(func() { close(gate) })
	defer open()
	store := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8)
	bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}),
		func(o *cap.Options) { o.TenantHeader, o.FallbackWindow = "org", testwait.Timeout },
		harness.WithSubscriptions(harness.Subscribe("a", func(ctx context.Context, body string) error {
			if <-gate; body != "quiet0" && handled.Count("quiet0") == 0 {
				time.Sleep(testwait.Timeout / flood) // an instant handler would finish the flood between two polls
			}
			return handled.Handle(ctx, body)
		}, opts...)))
	harness.Must(t, bus.Migrate(t.Context()))
	op, err := harness.Start(t, bus).Operator()
	harness.Must(t, err)
	var all []string
	deliver := func(tenant string, n int) {
		harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
			for i := 0; i < n && err == nil; i++ {
				err = bus.Publish(ctx, tx, "a", fmt.Sprint(tenant, i), cap.WithHeader("org", tenant), cap.WithKey(tenant+strconv.Itoa(i%keys)))
			}
			return err
		}))
		for i := range n {
			all = append(all, fmt.Sprint(tenant, i))
		}
		testwait.Eventually(t, "the inbox has the messages of "+tenant, func() bool {
			got, err := op.Tenants(t.Context(), operator.Filter{Box: operator.Received, Tenant: tenant})
			harness.Must(t, err)
			return len(got.Backlogs) == 1 && got.Backlogs[0].Count == n
		})
	}
	deliver("loud", flood)
	deliver("quiet", 1)
	open()
	handled.Wait(t, len(all))
	harness.WaitStoreIdle(t, store)
	handled.Exactly(t, all)
	order := handled.Entries()
	if at := slices.Index(order, "quiet0"); at > flood/2 {
		t.Errorf("the second tenant has waited for %d of %d messages", at, flood)
	}
	for i := keys; i < flood && len(opts) > 0; i++ {
		if slices.Index(order, all[i]) < slices.Index(order, all[i-keys]) {
			t.Errorf("%s has overtaken %s", all[i], all[i-keys])
		}
	}
}
