package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestParkedMessagesCountAsFailedAndAreRetriedInBulk(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const n = 300
	var fixed atomic.Bool
	var parked, handled atomic.Int64
	bus := startRetryBus(t, harness.NewRabbit(t), func(cap.FailedInfo) { parked.Add(1) }, subscribe.To("a", func(context.Context, int) error {
		if !fixed.Load() {
			return subscribe.Reject(errors.New("broken"))
		}
		handled.Add(1)
		return nil
	}, subscribe.BrokerRetry(2, time.Second)))
	op, err := bus.Operator()
	harness.Must(t, err)
	remote, err := operator.New(bus.Options().Storage, operator.Config{})
	harness.Must(t, err)
	reported := func(want int) {
		testwait.Eventually(t, "the count is reported", func() bool {
			s, err := remote.Stats(t.Context())
			noted := strings.Contains(strings.Join(bus.Health(t.Context()).Notes, "\n"), fmt.Sprintf("parked messages in the broker: %d;", want))
			return err == nil && s.Groups[0].Parked == want && s.Groups[0].Failed.Count == want && noted == (want > 0)
		})
	}
	retry := func(b operator.Bulk, want int) {
		if r, err := op.RetryAllParked(t.Context(), "third", b); r.Done != want || err != nil {
			t.Fatalf("%+v: %+v, %v; want %d", b, r, err, want)
		}
	}
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{{Topic: "a", Msg: 1}}, n)...))
	reported(n)
	if first, _, err := op.Parked(t.Context(), "third", 1); err != nil || !first[0].Rejected || first[0].LastError != "broken" {
		t.Fatalf("the first parked message is %+v: %v", first, err)
	}
	testwait.Eventually(t, "the listed message is back in its queue", func() bool {
		r, err := op.RetryAllParked(t.Context(), "third", operator.Bulk{DryRun: true})
		return err == nil && r.Done == n
	})
	retry(operator.Bulk{DryRun: true}, n)
	retry(operator.Bulk{}, n) // each fails again, once
	testwait.Eventually(t, "all are parked again", func() bool { return parked.Load() == 2*n })
	retry(operator.Bulk{DryRun: true}, n) // and none has also stayed

	fixed.Store(true)
	retry(operator.Bulk{Most: 10}, 10)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, err := op.RetryAllParked(ctx, "third", operator.Bulk{Progress: operator.ProgressFunc(func(r operator.Result) {
		if r.Done > 20 {
			cancel()
		}
	})})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("cancelled: %+v, %v", r, err)
	}
	retry(operator.Bulk{}, n-10-r.Done)
	reported(0)
	testwait.Eventually(t, "each is handled once", func() bool { return handled.Load() == n })
}
