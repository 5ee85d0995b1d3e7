package cap_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Publishing a name again replaces its message, so only one is left to cancel.
func ExampleWithTimer() {
	ctx := context.Background()
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		Timers: true,
	})
	if err == nil {
		err = bus.Start(ctx)
	}
	if err != nil {
		log.Print(err)
		return
	}
	defer func() { _ = bus.Stop(ctx) }()

	for _, cart := range []string{"tea", "tea and milk"} {
		if err := bus.Publish(ctx, cap.NoTx, "cart.abandoned", cart, cap.WithTimer("cart-17/reminder"), cap.WithDelay(24*time.Hour)); err != nil {
			log.Print(err)
			return
		}
	}
	fmt.Println(bus.CancelTimer(ctx, cap.NoTx, "cart-17/reminder"))
	fmt.Println(bus.CancelTimer(ctx, cap.NoTx, "cart-17/reminder"))
	// Output:
	// true <nil>
	// false <nil>
}

// Each occurrence is published once, however many instances declare the schedule.
func ExampleSchedule() {
	ctx := context.Background()
	report := func(ctx context.Context, kind string) error {
		at, _ := cap.ScheduledTime(ctx)
		log.Printf("writing the %s report for %s", kind, at)
		return nil
	}
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		Schedules: []cap.Schedule{
			{Name: "sales", Cron: "30 2 * * *", TimeZone: "Europe/Berlin", Topic: "report.due", Payload: "sales"},
			{Name: "stock", Every: 15 * time.Minute, Topic: "report.due", Payload: "stock"},
		},
		Subscriptions: []subscribe.Subscription{subscribe.To("report.due", report, subscribe.Group("reports"))},
	})
	if err == nil {
		err = bus.Start(ctx)
	}
	if err != nil {
		log.Print(err)
		return
	}
	defer func() { _ = bus.Stop(ctx) }()

	op, err := bus.Operator()
	if err != nil {
		log.Print(err)
		return
	}
	schedules, err := op.Schedules(ctx)
	if err != nil {
		log.Print(err)
	}
	for _, s := range schedules {
		fmt.Println(s.Name, "publishes", s.Topic)
	}
	// Output:
	// sales publishes report.due
	// stock publishes report.due
}
