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

// work is what every step does, in every flow.
func work(_ context.Context, tx *gorm.DB, o order) error {
	return tx.Exec("INSERT INTO effects VALUES (?)", o.ID).Error
}

// flow is one row of the table. All flows run on one bus, each with its own topics.
type flow struct {
	title string
	start starter
	subs  []subscribe.Subscription
}

// flows returns the flow that is chained by hand, and then the sagas.
func flows() []flow {
	shared := []subscribe.Option{subscribe.SharedTx(32)}
	return []flow{
		handFlow(),
		sagaFlow("saga, defaults", "defaults", nil, nil),
		sagaFlow("saga, coordinator with SharedTx(1)", "unshared", []subscribe.Option{subscribe.SharedTx(1)}, nil),
		sagaFlow("saga, SharedTx(32) everywhere", "shared", shared, shared),
	}
}

func sagaFlow(title, name string, coordinator, participant []subscribe.Option) flow {
	def := saga.Definition[order]{Name: name, FinishedTopic: "finished"}
	whole := func(o order) order { return o }
	participant = append([]subscribe.Option{subscribe.Group("participants")}, participant...)
	var subs []subscribe.Subscription
	for i := range steps {
		step := fmt.Sprint("step", i)
		topic := name + "." + step
		def.Steps = append(def.Steps, saga.Step[order]{Name: step, Action: saga.Send(topic, whole), Compensate: saga.Send("undo", whole), Timeout: time.Hour})
		subs = append(subs, saga.Participant(topic, gormstore.Handle(work), participant...))
	}
	return flow{title, startSaga(def), append(subs, def.Coordinator(coordinator...))}
}

// handFlow sends the same seven messages as a saga, and keeps each order's current step in a row. It has
// no timeouts or markers.
func handFlow() flow {
	subs := []subscribe.Subscription{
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
		subs = append(subs,
			subscribe.To(fmt.Sprint("hand.step", i), gormstore.Handle(func(ctx context.Context, tx *gorm.DB, o order) error {
				if err := work(ctx, tx, o); err != nil {
					return err
				}
				return cap.Publish(ctx, nil, "hand.reply", o)
			}), participants))
	}
	return flow{"by hand", startByHand, subs}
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
