// Package format13 extends the application of the upgrade tests with what 0.13.0 first stored: the definitions of groups,
// reserved rows and their leases, derived publisher ids, and the times of Kafka's positions. It must compile against that release.
package format13

import (
	"context"
	"errors"
	"os"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format12"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// Renamed is an entry of service.Config.Groups. It has the subscription of the plain group under another name.
const Renamed = "renamed"

// Siblings is an entry of service.Config.Groups. It gives the keyed group two subscriptions without an order option.
const Siblings = "siblings"

// Features implements service.Features.
type Features struct {
	*format12.Features

	store storage.Storage
}

// New returns the features for one instance.
func New() *Features { return &Features{Features: format12.New()} }

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	f.store = db.Storage()
	groups := f.Features.Subscriptions(c, db)
	groups[Renamed] = []subscribe.Subscription{subscribe.To("plain.*", c.Handler(db), subscribe.Group("plain"), subscribe.Name(Renamed))}
	keyed := subscribe.Group("keyed")
	groups[Siblings] = []subscribe.Subscription{subscribe.To("keyed", c.Handler(db), keyed), subscribe.To("related", c.Handler(db), keyed)}
	return groups
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) error {
	switch c.Op {
	case "unsubscribe": // the arguments are the group and the subscription
		return f.unsubscribe(ctx, operator.SubscriptionID{Group: c.Args[0], Subscriber: c.Args[1]})
	case "reserve and exit": // the argument is a key
		return f.reserveAndExit(ctx, c.Args[0])
	}
	return f.Features.Execute(ctx, bus, c, reply)
}

func (f *Features) unsubscribe(ctx context.Context, id operator.SubscriptionID) error {
	op, err := operator.New(f.store, operator.Config{})
	if err != nil {
		return err
	}
	removal, err := op.RemoveSubscription(ctx, id, operator.RemoveOptions{})
	return errors.Join(err, removal.Err())
}

// reserveAndExit retries the failed inbox rows of a key, and ends the process while they are reserved.
func (f *Features) reserveAndExit(ctx context.Context, key string) error {
	exit := func(context.Context, storage.Reservation, []storage.ID) ([]storage.ID, error) {
		os.Exit(0)
		return nil, nil
	}
	op, err := operator.New(faultstore.Wrap(f.store, faultstore.Hooks{EndReservation: exit}), operator.Config{})
	if err != nil {
		return err
	}
	_, err = op.RetryMatching(ctx, operator.Filter{Box: operator.Received, Key: key}, operator.Bulk{})
	return errors.Join(err, errors.New("the retry has reserved no row"))
}
