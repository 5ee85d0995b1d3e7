// Package format9 extends the application of the upgrade tests with what 0.9.0 first stored: paused
// subscriptions and the activity of subscriptions. It must compile against that release.
package format9

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
	"github.com/capbus/gocap/integration/upgrade/service/format8"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
)

// Features implements service.Features.
type Features struct{ *format8.Features }

// New returns the features for one instance.
func New() *Features { return &Features{format8.New()} }

// ShipState is the reply to the command "ship state".
type ShipState struct {
	Pauses   []operator.SubscriptionPause
	Activity operator.Activity // the sum of all stored minutes
}

// Execute implements service.Features. Its own commands concern the subscription format7.Ship.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	op, err := bus.Operator()
	if err != nil {
		return err
	}
	ship := operator.SubscriptionID{Group: "plain", Subscriber: format7.Ship}
	switch c.Op {
	case "pause ship":
		_, err = op.As("upgrade test").PauseSubscription(ctx, ship, operator.PauseOptions{Reason: "upgrade"})
	case "resume ship":
		_, err = op.ResumeSubscription(ctx, ship)
	case "ship state":
		reply.State, err = stateOf(ctx, bus, op, ship)
	default:
		err = f.Features.Execute(ctx, bus, c, reply)
	}
	return err
}

// stateOf reads the series itself, because Operator.SubscriptionStats shows a minute only after it has ended.
func stateOf(ctx context.Context, bus *cap.Bus, op *operator.Operator, id operator.SubscriptionID) (json.RawMessage, error) {
	pauses, pausesErr := op.SubscriptionPauses(ctx)
	rates, ratesErr := metadata.ReadRates(ctx, bus.Options().Storage)
	if err := errors.Join(pausesErr, ratesErr); err != nil {
		return nil, err
	}
	var sum metadata.Work
	for _, minute := range rates {
		sum = sum.Plus(minute[id.Group][id.Subscriber])
	}
	return json.Marshal(ShipState{Pauses: pauses, Activity: operator.Activity{Arrived: sum.Arrived, Succeeded: sum.Succeeded, Calls: sum.Calls}})
}
