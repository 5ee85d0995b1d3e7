package format14

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

// SagaName is that of a saga whose first step has no action, and begins its ids. 0.14.0 can take part in
// it and repair it, but cannot coordinate it. Words in an id choose what happens:
//
//	refused          the charge is refused
//	charge-retrying  the charge always fails
//	reject-failed    the rejection fails permanently on a Faulty instance
const SagaName = "order"

func orderSaga() saga.Definition[string] {
	id := func(id string) string { return id }
	return saga.Definition[string]{Name: SagaName, Steps: []saga.Step[string]{
		{Name: "order", Compensate: saga.Send("order.reject", id)},
		{Name: "charge", Action: saga.Send("order.charge", id), Timeout: time.Hour},
	}}
}

// orderParticipants write effects named "ID: charge" and "ID: reject".
func orderParticipants(c service.Config, db service.Database) []subscribe.Subscription {
	injected := errors.New("injected fault")
	charge := func(ctx context.Context, id string) error {
		switch {
		case strings.Contains(id, "refused"):
			return saga.Refuse("card declined")
		case strings.Contains(id, "charge-retrying"):
			return injected
		}
		return db.Record(ctx, service.Effect{Name: id + ": charge", Instance: c.Instance})
	}
	reject := func(ctx context.Context, id string) error {
		if c.Faulty && strings.Contains(id, "reject-failed") {
			return subscribe.Reject(injected)
		}
		return db.Record(ctx, service.Effect{Name: id + ": reject", Instance: c.Instance})
	}
	group := subscribe.Group("participants")
	return []subscribe.Subscription{saga.Participant("order.charge", charge, group), saga.Participant("order.reject", reject, group)}
}

func startOrders(ctx context.Context, bus *cap.Bus, events []service.Event) error {
	for _, e := range events {
		if _, err := orderSaga().Start(ctx, bus, cap.NoTx, e.Name, e.Name); err != nil {
			return err
		}
	}
	return nil
}

// operateOrders aborts or retries sagas as an operator, who has no definition.
func operateOrders(ctx context.Context, bus *cap.Bus, c service.Command) error {
	op, err := bus.Operator()
	if err != nil {
		return err
	}
	for _, e := range c.Events {
		var res operator.Result
		if c.Op == "abort order" {
			res, err = op.AbortSaga(ctx, SagaName, e.Name, "upgrade")
		} else {
			res, err = op.RetrySaga(ctx, SagaName, e.Name)
		}
		if err := errors.Join(err, res.Err()); err != nil {
			return err
		}
	}
	return nil
}
