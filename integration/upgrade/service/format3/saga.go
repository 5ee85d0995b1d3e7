package format3

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

// SagaName is the name of the saga that waits for a signal.
const SagaName = "purchase"

// purchase is the data of that saga. If its id contains STEP-retrying, the handler of that
// step fails on a Faulty instance.
type purchase struct {
	ID       string
	Approver string // the payload of the signal
}

func definition() saga.Definition[purchase] {
	whole := func(p purchase) purchase { return p }
	return saga.Definition[purchase]{Name: SagaName, Steps: []saga.Step[purchase]{
		{Name: "reserve", Action: saga.Send("reserve", whole), Compensate: saga.Send("release", whole), Timeout: time.Hour},
		{Name: "approval", Action: saga.Await(func(p *purchase, approver string) { p.Approver = approver }), Timeout: time.Hour},
		{Name: "pay", Action: saga.Send("pay", whole), Timeout: time.Hour},
	}}
}

// sagaSubscriptions returns participants that write an effect named "ID: STEP", or "ID: pay for APPROVER".
func sagaSubscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	group := subscribe.Group("purchases")
	subs := []subscribe.Subscription{definition().Coordinator(group)}
	for _, step := range []string{"reserve", "release", "pay"} {
		subs = append(subs, saga.Participant(step, func(ctx context.Context, p purchase) error {
			if c.Faulty && strings.Contains(p.ID, step+"-retrying") {
				return errors.New("injected fault")
			}
			effect := service.Effect{Name: p.ID + ": " + step, Instance: c.Instance}
			if step == "pay" {
				effect.Name += " for " + p.Approver
			}
			return db.Record(ctx, effect)
		}, group))
	}
	return map[string][]subscribe.Subscription{"purchases": subs}
}

// changePurchase takes the saga's id from the event's Name, and the approver from its Text.
func changePurchase(ctx context.Context, bus *cap.Bus, op string, e service.Event) error {
	switch op {
	case "approve purchase":
		return definition().Signal(ctx, bus, cap.NoTx, e.Name, "approval", e.Text)
	case "abort purchase":
		return definition().Abort(ctx, bus, e.Name, "upgrade")
	default:
		_, err := definition().Start(ctx, bus, cap.NoTx, e.Name, purchase{ID: e.Name})
		return err
	}
}
