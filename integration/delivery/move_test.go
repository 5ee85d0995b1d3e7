package delivery

import (
	"context"
	"strconv"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

func TestMovingASubscriptionChargesEachOrderOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rabbit, store := harness.NewRabbit(t), harness.NewStore(t, "postgres")
	harness.Must(t, store.DB().Exec("CREATE TABLE charges (seq serial, id text)").Error)
	charge := gormstore.Handle(func(_ context.Context, tx *gorm.DB, id string) error {
		return tx.Exec("INSERT INTO charges (id) VALUES (?)", id).Error
	})
	release := func(subs ...subscribe.Subscription) *cap.Bus {
		subs = append(subs, harness.Subscribe("order.shipped", new(harness.Journal).Handle, subscribe.Ordered()))
		return harness.NewBus(t, store, nil, rabbit.Clone(t).Options, harness.WithSubscriptions(subs...))
	}
	original := harness.Subscribe("order.placed", charge, subscribe.Ordered())
	buses := []*cap.Bus{harness.Start(t, release(original)), harness.Start(t, release(original))}
	var want []string
	deploy := func(topic string, subs ...subscribe.Subscription) {
		for i, old := range buses {
			buses[i] = harness.Start(t, release(subs...))
			for range 10 {
				id := strconv.Itoa(len(want))
				want = append(want, id)
				harness.Must(t, buses[i].Publish(t.Context(), cap.NoTx, topic, id, cap.WithKey("customer")))
			}
			harness.Stop(t, old)
		}
	}
	charges := func() []string {
		testwait.Eventually(t, "all orders are charged", func() bool {
			return harness.Int(t, store.DB(), "SELECT count(DISTINCT id) FROM charges") == len(want) && rabbit.Ready(t, rabbit.Queue("g")) == 0
		})
		harness.WaitIdle(t, store.DB())
		return harness.Strings(t, store.DB(), "SELECT id FROM charges ORDER BY seq")
	}

	err := release(harness.Subscribe("order.placed", charge, subscribe.Group("charges"))).Start(t.Context())
	if err == nil || !strings.Contains(err.Error(), "subscribe.OwnWorkers") {
		t.Fatalf("start in another group: %v", err)
	}

	deploy("order.placed", harness.Subscribe("order.placed", charge, subscribe.Ordered(), subscribe.OwnWorkers()))
	deploy("order.placed", original)
	if got := charges(); strings.Join(got, " ") != strings.Join(want, " ") {
		t.Errorf("charged %q, want %q", got, want)
	}

	// These are the steps of docs/deploying.md to another group, with a rollback of the publisher.
	regrouped := harness.Subscribe("order.charge", charge, subscribe.Group("charges"))
	for _, topic := range []string{"order.placed", "order.charge", "order.placed", "order.charge"} {
		deploy(topic, original, regrouped)
	}
	charges()
	deploy("order.charge", regrouped)
	harness.SameElements(t, charges(), want)
}

func TestARefusedMoveLeavesTheFormerGroupUsable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rabbit, store := harness.NewRabbit(t), harness.NewStore(t, "postgres")
	newBus := func(group string) *cap.Bus {
		charge := gormstore.Handle(func(context.Context, *gorm.DB, string) error { return nil })
		return harness.NewBus(t, store, nil, rabbit.Clone(t).Options, harness.WithSubscriptions(
			harness.Subscribe("order.shipped", new(harness.Journal).Handle), harness.Subscribe("order.placed", charge, subscribe.Group(group))))
	}
	old := harness.Start(t, newBus("other"))
	if err := newBus("g").Start(t.Context()); err == nil || !strings.Contains(err.Error(), "OwnWorkers") {
		t.Fatalf("Start returned %v", err)
	}
	harness.Stop(t, harness.Start(t, newBus("other"))) // an old instance restarts during the rollout
	harness.Stop(t, old)
	harness.Start(t, newBus("other"))
}
