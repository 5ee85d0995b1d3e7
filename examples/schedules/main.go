// Command schedules shows a named timer and a recurring message. A shop reminds a customer of a
// cart that has not changed for a while, and counts its open carts every night.
//
//	go run ./examples/schedules
package main

import (
	"context"
	"fmt"
	"log"
	"time"
	_ "time/tzdata" // for a system without time zones

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type Cart struct {
	ID    string
	Items int
}

var cartAbandoned = cap.Topic[Cart]{Name: "cart.abandoned", Key: func(c Cart) string { return c.ID }} //nolint:gochecknoglobals // a topic is a declaration

type shop struct {
	store       *gormstore.Store
	bus         *cap.Bus
	remindAfter time.Duration
	mail        func(text string)
}

func (s *shop) configure(o *cap.Options) {
	o.Storage = s.store
	o.Timers = true
	o.Schedules = []cap.Schedule{{Name: "nightly-report", Cron: "30 2 * * *", TimeZone: "Europe/Berlin", Topic: "report.due"}}
	o.Subscriptions = []subscribe.Subscription{cartAbandoned.To(s.remind), subscribe.To("report.due", s.report)}
}

func reminderOf(cartID string) string { return cartID + "/reminder" }

// save stores a cart and replaces its reminder. The reminder needs no order, so it leaves out the topic's key.
func (s *shop) save(ctx context.Context, c Cart) error {
	return s.store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Save(&c).Error; err != nil {
			return err
		}
		return cartAbandoned.PublishOn(ctx, s.bus, tx, c, cap.WithTimer(reminderOf(c.ID)), cap.WithDelay(s.remindAfter), cap.WithoutKey())
	})
}

// checkOut deletes a cart and its reminder, or neither.
func (s *shop) checkOut(ctx context.Context, cartID string) error {
	return s.store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Delete(&Cart{ID: cartID}).Error; err != nil {
			return err
		}
		_, err := s.bus.CancelTimer(ctx, tx, reminderOf(cartID))
		return err
	})
}

// remind checks the cart, because a reminder that is already due is neither replaced nor cancelled.
func (s *shop) remind(ctx context.Context, c Cart) error {
	var unchanged int64
	err := s.store.DB().WithContext(ctx).Model(&Cart{}).Where(&c).Count(&unchanged).Error
	if unchanged > 0 {
		s.mail(fmt.Sprintf("reminder: %s has %d items", c.ID, c.Items))
	}
	return err
}

func (s *shop) report(ctx context.Context, _ struct{}) error {
	night, err := cap.ScheduledLocalTime(ctx) // in UTC, it could have another date
	if err != nil {
		return err
	}
	var open int64
	if err := s.store.DB().WithContext(ctx).Model(&Cart{}).Count(&open).Error; err != nil {
		return err
	}
	log.Println("reporting for", night.Format(time.DateOnly))
	s.mail(fmt.Sprint("open carts: ", open))
	return nil
}

func main() {
	store, err := sqlite.Open(":memory:", sqlite.Config{})
	check(err)
	defer func() { check(store.Close()) }()
	check(store.DB().AutoMigrate(&Cart{}))

	mails := make(chan string, 10)
	s := &shop{store: store, remindAfter: time.Second, mail: func(text string) { mails <- text }}
	opts := cap.Options{Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, DefaultGroupName: "shop"}
	s.configure(&opts)
	s.bus, err = cap.New(opts)
	check(err)
	ctx := context.Background()
	check(s.bus.Start(ctx))
	defer func() { check(s.bus.Stop(ctx)) }()

	check(s.save(ctx, Cart{ID: "cart-17", Items: 1}))
	check(s.save(ctx, Cart{ID: "cart-18", Items: 4}))
	check(s.save(ctx, Cart{ID: "cart-17", Items: 2}))
	check(s.checkOut(ctx, "cart-18"))
	fmt.Println(<-mails)

	// Instead of waiting for the night, do what `gocap schedule run nightly-report` does.
	op, err := s.bus.Operator()
	check(err)
	_, err = op.RunSchedule(ctx, operator.ScheduleID{Name: "nightly-report"})
	check(err)
	fmt.Println(<-mails)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
