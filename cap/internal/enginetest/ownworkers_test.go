package enginetest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

func TestASubscriptionWithOwnWorkersDelaysNoOther(t *testing.T) {
	t.Parallel()
	for _, locked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const backlog = 700 // more than the group's window
			slow, fast, release := testrig.NewJournal(), testrig.NewJournal(), make(chan struct{})
			blocked := func(ctx context.Context, body string) error {
				<-release
				return slow.Handler(ctx, body)
			}
			r := testrig.Running(t, cap.Options{Concurrency: 1, MaxInboxBacklog: 20, UseStorageLock: locked},
				subscribe.To("slow", blocked, subscribe.OwnWorkers()), subscribe.To("order.placed", fast.Handler))
			for range backlog {
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "slow", "m"))
			}
			testrig.Elapse(5 * time.Second)
			placeOrders(t, r, "1")
			fast.Want(t, "1")
			close(release)
			testrig.Elapse(10 * time.Second)
			if n := len(slow.All()); n != backlog {
				t.Errorf("handled %d of %d messages", n, backlog)
			}
		})
	}
}
