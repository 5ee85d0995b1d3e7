// Package format14 extends the application of the upgrade tests with what 0.14.0 first stored: removed topics, groups'
// queues, claims of schedules, senders' notes, unfinished replays, the format in reports, and NATS's pass. It must
// compile against that release.
package format14

import (
	"context"
	"encoding/json"
	"log"
	"os"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format13"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// Features implements service.Features.
type Features struct{ *format13.Features }

// New returns the features for one instance.
func New() *Features { return &Features{format13.New()} }

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups := f.Features.Subscriptions(c, db)
	groups["orders"] = []subscribe.Subscription{orderSaga().Coordinator(subscribe.Group("coordinator"))}
	groups["order participants"] = orderParticipants(c, db)
	return groups
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	switch c.Op {
	case "start order":
		return startOrders(ctx, bus, c.Events)
	case "abort order", "retry order":
		return operateOrders(ctx, bus, c)
	case "replay": // the reply is the number of replayed messages
		done, err := replay(ctx, bus.Options().Storage)
		if err == nil {
			reply.State, err = json.Marshal(done)
		}
		return err
	case "replay and exit":
		_, err := replay(ctx, faultstore.Wrap(bus.Options().Storage, faultstore.Hooks{DeleteEntry: exitBeforeTheEnd}))
		log.Fatal("the replay has ended without deleting its record: ", err)
	}
	return f.Features.Execute(ctx, bus, c, reply)
}

func replay(ctx context.Context, store storage.Storage) (done int, _ error) {
	op, err := operator.New(store, operator.Config{})
	if err != nil {
		return 0, err
	}
	result, err := op.Replay(ctx, operator.Filter{Box: operator.Received, Group: "plain"}, operator.Bulk{ConfirmReplay: true})
	return result.Done, err
}

// exitBeforeTheEnd ends the process when a replay is about to record that it has finished.
func exitBeforeTheEnd(_ context.Context, kind, _ string) error {
	if kind == "unfinished-replay" {
		os.Exit(0)
	}
	return nil
}
