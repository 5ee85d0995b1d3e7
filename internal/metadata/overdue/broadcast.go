package overdue

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// DroppedBroadcasts returns the defined subscriptions with subscribe.Broadcast that no instance has.
// Their messages are meant for running instances, so nobody waits for them.
func DroppedBroadcasts(ctx context.Context, store storage.Storage, version string) (dropped []Subscription, _ error) {
	groups, err := groupdef.All(ctx, store)
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		for _, s := range g.Subscriptions {
			if g.Version == version && g.IsBroadcast(s.Name) {
				dropped = append(dropped, Subscription{g.Name, s.Name})
			}
		}
	}
	if len(dropped) == 0 {
		return nil, nil
	}
	reports, err := metadata.Open[report](store, metadata.Instances).All(ctx)
	if err != nil {
		return nil, err
	}
	running := map[Subscription]bool{}
	for _, in := range reports {
		if in.serves(version) {
			for _, s := range in.Subscriptions {
				running[Subscription{s.Group, s.Name}] = true
			}
		}
	}
	return slices.DeleteFunc(dropped, func(s Subscription) bool { return running[s] }), nil
}
