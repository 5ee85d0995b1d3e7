package cap_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func (r *rig) placeOrders(t *testing.T, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "order.placed", body, cap.WithKey("k")))
		elapse(2 * time.Second)
	}
}

func TestAnInstanceStoresMessagesForTheSubscriptionsOfOthers(t *testing.T) {
	t.Parallel()
	for _, option := range []subscribe.Option{subscribe.Concurrency(1), subscribe.Ordered()} {
		synctest.Test(t, func(t *testing.T) {
			audited, added := newJournal(), newJournal()
			audit := subscribe.To("#", audited.handler, option)
			old := running(t, cap.Options{}, audit)
			next := old.again(t, cap.Options{Transport: old.Options().Transport}, audit, subscribe.To("order.placed", added.handler, option)).start(t)
			elapse(7 * time.Second)
			mustDo(t, next.Stop(t.Context()))
			elapse(30 * time.Second)
			old.placeOrders(t, "1", "2")
			mustDo(t, next.Start(t.Context()))
			elapse(time.Second)
			old.placeOrders(t, "3", "4")
			added.want(t, "1", "2", "3", "4")

			mustDo(t, next.Stop(t.Context()))
			elapse(70 * time.Second)
			old.placeOrders(t, "5")
			audited.want(t, "1", "2", "3", "4", "5")
			for _, rec := range old.store.Records(storage.Inbox) {
				if rec.Status != storage.Succeeded {
					t.Errorf("after the rollback, a row of %s is %s", rec.Subscriber, rec.State())
				}
			}
		})
	}
}

func TestASubscriptionWithTwoNamesDuringARolloutGetsAMessageOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, audit := newJournal(), subscribe.To("#", newJournal().handler)
		r := running(t, cap.Options{}, audit)
		for _, topic := range []string{"order.placed", "order.*"} {
			r.again(t, cap.Options{Transport: r.Options().Transport}, audit, subscribe.To(topic, j.handler)).start(t)
		}
		elapse(7 * time.Second)
		r.placeOrders(t, "1", "2", "3", "4", "5", "6")
		elapse(2 * time.Minute)
		j.want(t, "1", "2", "3", "4", "5", "6")
	})
}
