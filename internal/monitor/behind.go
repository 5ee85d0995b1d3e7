package monitor

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
)

// catchUp returns the time in which a receiver gets the duplicates that an outage has left. Those of the outbox
// are sent after one FallbackWindow. A duplicate that takes longer than the inbox keeps ids is never recognized.
func (m *Monitor) catchUp() time.Duration {
	wait := 4 * m.Options.FallbackWindow
	if keep := cmp.Or(m.Options.KeepOnlyIDsFor, m.Options.SucceedMessageExpiredAfter); keep > 0 {
		return min(wait, keep)
	}
	return wait
}

// CatchUpAfterStart implements processor.Collector.CatchUp. It leaves the receivers a FallbackWindow to connect.
func (m *Monitor) CatchUpAfterStart() time.Duration { return m.Options.FallbackWindow + m.catchUp() }

// GroupsBehind implements processor.Collector.Behind. It judges this bus's groups by its own receivers, and those
// of other programs on the same tables by their instances' descriptions.
func (m *Monitor) GroupsBehind(ctx context.Context, c *consumer.Consumer) ([]string, error) {
	if err := m.Options.Transport.Check(ctx); err != nil { // a shard's receivers do not notice an outage
		return nil, err
	}
	catchUp := m.catchUp()
	own := c.ReceivingFor()
	behind, err := m.groupsWithoutInstance(ctx, catchUp)
	if err != nil {
		return nil, err
	}
	for group, receiving := range own {
		delete(behind, group)
		if receiving < catchUp {
			behind[group] = true
		}
	}
	return slices.Sorted(maps.Keys(behind)), nil
}

// groupsWithoutInstance returns the known groups with an inbox that no healthy instance has had for a time.
func (m *Monitor) groupsWithoutInstance(ctx context.Context, atLeast time.Duration) (map[string]bool, error) {
	known, err := metadata.Open[metadata.KnownGroup](m.Options.Storage, metadata.KnownGroups).All(ctx)
	if err != nil {
		return nil, err
	}
	instances, err := metadata.Open[operator.Instance](m.Options.Storage, metadata.Instances).All(ctx)
	if err != nil {
		return nil, err
	}
	groups := map[string]bool{}
	for _, g := range known {
		cleanedHere := g.Version == m.Options.Version || slices.Contains(m.Options.AlsoVersions, g.Version)
		received := slices.ContainsFunc(instances, func(in operator.Instance) bool {
			return receives(&in, g) && time.Since(in.StartedAt) >= atLeast
		})
		if cleanedHere && !g.BrokerRetry && !received {
			groups[g.Name] = true
		}
	}
	return groups, nil
}

func receives(in *operator.Instance, g metadata.KnownGroup) bool {
	servesVersion := in.Version == g.Version || slices.Contains(in.AlsoVersions, g.Version)
	hasGroup := slices.ContainsFunc(in.Subscriptions, func(s operator.Subscription) bool { return s.Group == g.Name })
	return servesVersion && hasGroup && len(in.Problems) == 0 && !slices.Contains(in.Paused, g.Name)
}
