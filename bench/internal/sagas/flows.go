package sagas

import (
	"context"
	"fmt"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

const steps = 3

type order struct {
	ID, Note string
	Step     int
}

// work is what every step does, in both flows.
func work(_ context.Context, tx *gorm.DB, o order) error {
	return tx.Exec("INSERT INTO effects VALUES (?)", o.ID).Error
}

func definition() saga.Definition[order] {
	def := saga.Definition[order]{Name: "order", FinishedTopic: "finished"}
	whole := func(o order) order { return o }
	for i := range steps {
		name := fmt.Sprint("step", i)
		def.Steps = append(def.Steps, saga.Step[order]{Name: name, Action: saga.Send(name, whole), Compensate: saga.Send("undo", whole), Timeout: time.Hour})
	}
	return def
}

// subscriptions serves both flows. The one chained by hand sends the same seven messages,
// and keeps each order's current step in a row. It has no timeouts or markers. shared is the saga's
// subscribe.SharedTx.
func subscriptions(finished func(), shared int) []subscribe.Subscription {
	subs := []subscribe.Subscription{
		definition().Coordinator(subscribe.SharedTx(shared)),
		subscribe.To("finished", func(context.Context, *cap.Message) error { finished(); return nil }),
		subscribe.To("hand.reply", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, o order) error {
			o.Step++
			if err := tx.Exec("UPDATE orders SET step = ? WHERE id = ?", o.Step, o.ID).Error; err != nil {
				return err
			}
			if o.Step == steps {
				return cap.Publish(ctx, nil, "finished", o)
			}
			return cap.Publish(ctx, nil, fmt.Sprint("hand.step", o.Step), o)
		})),
	}
	participants := subscribe.Group("participants")
	for i := range steps {
		subs = append(subs, saga.Participant(fmt.Sprint("step", i), gormstore.Handle(work), participants, subscribe.SharedTx(shared)),
			subscribe.To(fmt.Sprint("hand.step", i), gormstore.Handle(func(ctx context.Context, tx *gorm.DB, o order) error {
				if err := work(ctx, tx, o); err != nil {
					return err
				}
				return cap.Publish(ctx, nil, "hand.reply", o)
			}), participants))
	}
	return subs
}

type starter func(ctx context.Context, bus *cap.Bus, tx cap.Tx, o order) error

func startByHand(ctx context.Context, bus *cap.Bus, tx cap.Tx, o order) error {
	if err := tx.(*gorm.DB).Exec("INSERT INTO orders VALUES (?, ?, 0)", o.ID, o.Note).Error; err != nil {
		return err
	}
	return bus.Publish(ctx, tx, "hand.step0", o)
}

func startSaga(def saga.Definition[order]) starter {
	return func(ctx context.Context, bus *cap.Bus, tx cap.Tx, o order) error {
		_, err := def.Start(ctx, bus, tx, o.ID, o)
		return err
	}
}
