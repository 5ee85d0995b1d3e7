package cap

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// servedSubscriptions implements consumer.Settings.Served, from the descriptions that instances store.
func (b *Bus) servedSubscriptions(ctx context.Context, version string) (served []storage.Lane, err error) {
	instances, err := metadata.Open[operator.Instance](b.opts.Storage, metadata.Instances).All(ctx)
	for _, in := range instances {
		if in.Version != version && !slices.Contains(in.AlsoVersions, version) {
			continue
		}
		for _, s := range in.Subscriptions {
			served = append(served, storage.Lane{Group: s.Group, Subscriber: s.Name})
		}
	}
	return served, err
}
