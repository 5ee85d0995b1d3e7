package cap_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestASubscriptionWithOwnWorkersDelaysNoOther(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const backlog = 700 // more than the group's window
			slow, fast, release := newJournal(), newJournal(), make(chan struct{})
			blocked := func(ctx context.Context, body string) error {
				<-release
				return slow.handler(ctx, body)
			}
			r := running(t, cap.Options{Concurrency: 1, MaxInboxBacklog: 20, UseStorageLock: locked},
				subscribe.To("slow", blocked, subscribe.OwnWorkers()), subscribe.To("order.placed", fast.handler))
			for range backlog {
				mustDo(t, r.Publish(t.Context(), cap.NoTx, "slow", "m"))
			}
			elapse(5 * time.Second)
			r.placeOrders(t, "1")
			fast.want(t, "1")
			close(release)
			elapse(10 * time.Second)
			if n := len(slow.all()); n != backlog {
				t.Errorf("handled %d of %d messages", n, backlog)
			}
		})
	}
}
