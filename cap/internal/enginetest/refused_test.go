package enginetest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/transport"
)

// refusingBroker answers each message by itself.
type refusingBroker struct {
	transport.Transport

	answer func(*transport.Message) error
}

func (b refusingBroker) Send(_ context.Context, msgs []*transport.Message) (errs []error) {
	for _, m := range msgs {
		errs = append(errs, b.answer(m))
	}
	return errs
}

func runningOnRefusingBroker(t *testing.T, answer func(*transport.Message) error) *testrig.Rig {
	t.Helper()
	r := testrig.New(t, cap.Options{})
	return r.Again(t, cap.Options{Transport: refusingBroker{r.Queue, answer}}).Started(t)
}

func TestOneUnavailablePartitionIsAStall(t *testing.T) {
	t.Parallel()
	for _, refusal := range []error{transport.ErrBusy, errors.Join(transport.ErrBusy, transport.ErrThrottled)} {
		synctest.Test(t, func(t *testing.T) {
			var repaired atomic.Bool
			var sends atomic.Int64
			r := runningOnRefusingBroker(t, func(m *transport.Message) error {
				if m.Headers[transport.HeaderKey] == "stuck" && !repaired.Load() {
					return fmt.Errorf("partition 3: %w", refusal)
				}
				if m.Headers[transport.HeaderKey] == "" && sends.Add(1)%10 == 0 { // the others are sometimes refused once
					return refusal
				}
				return nil
			})
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "waits", cap.WithKey("stuck")))
			publishFor := func(d time.Duration) {
				for range d / (2 * time.Second) {
					testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "passes"))
					testrig.Elapse(2 * time.Second)
				}
			}
			publishFor(290 * time.Second)
			if h := r.Health(t.Context()); !h.OK {
				t.Errorf("before StallTimeout, Health reports %q", h.Reasons)
			}
			for range 60 {
				publishFor(20 * time.Second)
				if h := r.Health(t.Context()); h.OK || len(h.Stalls) != 1 || h.Stalls[0].Stage != "sending the refused messages of topic t" {
					t.Fatalf("after StallTimeout, Health has the stalls %+v", h.Stalls)
				}
			}
			repaired.Store(true)
			publishFor(6 * time.Minute)
			if h := r.Health(t.Context()); !h.OK {
				t.Errorf("after the repair, Health reports %q", h.Reasons)
			}
		})
	}
}

func TestBacklogUnderAQuotaIsNoStall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var admitted atomic.Int64 // one message in each period
		r := runningOnRefusingBroker(t, func(*transport.Message) error {
			if period := time.Now().Unix() / 5; admitted.Swap(period) == period {
				return errors.Join(transport.ErrBusy, transport.ErrThrottled)
			}
			return nil
		})
		for range 100 {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "waits"))
		}
		for range 10 {
			testrig.Elapse(time.Minute)
			if h := r.Health(t.Context()); !h.OK {
				t.Fatalf("Health reports %q", h.Reasons)
			}
		}
	})
}
