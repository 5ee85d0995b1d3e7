// Package format12 extends the application of the upgrade tests with what 0.12.0 first stored: publisher ids and scoped
// keys, trackers' keys with tenants, the marks of rejections and given ids, the header of encrypted saga commands, and
// the metadata of groups and queues. It must compile against that release.
package format12

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format11"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// Moved is an entry of service.Config.Groups. It puts the subscription of the keyed group into the plain group.
const Moved = "moved"

// Features implements service.Features.
type Features struct{ *format11.Features }

// New returns the features for one instance.
func New() *Features { return &Features{format11.New()} }

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups := f.Features.Subscriptions(c, db)
	groups[Moved] = []subscribe.Subscription{subscribe.To("keyed", c.Handler(db), subscribe.Group("plain"))}
	return groups
}

// Configure implements service.Features.
func (f *Features) Configure(c service.Config, o *cap.Options) {
	f.Features.Configure(c, o)
	o.DefaultGroupName = c.DefaultGroup
	if c.DeleteSucceeded {
		o.SucceedMessageExpiredAfter = -1
	}
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) (err error) {
	switch c.Op {
	case "delete": // the argument is the id of an inbox row
		err = deleteRow(ctx, bus, c.Args[0])
	case "saga commands":
		reply.State, err = sagaCommands(ctx, bus)
	default:
		err = f.Features.Execute(ctx, bus, c, reply)
	}
	return err
}

func deleteRow(ctx context.Context, bus *cap.Bus, id string) error {
	op, err := bus.Operator()
	if err != nil {
		return err
	}
	res, err := op.Delete(ctx, operator.Received, id)
	return errors.Join(err, res.Err())
}

// sagaCommands returns the result of Operator.SagaCommands for all rows.
func sagaCommands(ctx context.Context, bus *cap.Bus) (json.RawMessage, error) {
	op, err := bus.Operator()
	if err != nil {
		return nil, err
	}
	rows, err := service.List(ctx, bus)
	if err != nil {
		return nil, err
	}
	runs, err := op.SagaCommands(ctx, rows...)
	if err != nil {
		return nil, err
	}
	return json.Marshal(runs)
}
