package operator

import (
	"context"
	"slices"
)

// addQueues adds what instances report of the broker. Each version has its own queues, which all
// its instances measure, so only the latest figure of each counts.
func (set groupSet) addQueues(instances []Instance) {
	type queue struct{ version, group string }
	reports := map[queue][]QueueDepth{}
	for _, in := range instances {
		for _, d := range in.Queues {
			q := queue{in.Version, d.Group}
			reports[q] = append(reports[q], d)
		}
	}
	for q, depths := range reports {
		slices.SortFunc(depths, func(a, b QueueDepth) int { return b.MeasuredAt.Compare(a.MeasuredAt) })
		g := set.get(q.group)
		g.Parked += depths[0].Parked
		g.Failed.Count += depths[0].Parked
		if i := slices.IndexFunc(depths, func(d QueueDepth) bool { return d.Backlog != nil }); i >= 0 {
			if g.BrokerBacklog == nil {
				g.BrokerBacklog = new(0)
			}
			*g.BrokerBacklog += *depths[i].Backlog
			g.BrokerMeasuredAt = earlier(g.BrokerMeasuredAt, depths[i].MeasuredAt)
		}
	}
}

// ParkedCounts returns GroupStats.Parked of the groups that have parked messages. It needs no bus.
func (o *Operator) ParkedCounts(ctx context.Context) (map[string]int, error) {
	instances, err := o.Instances(ctx)
	groups, counts := groupSet{}, map[string]int{}
	groups.addQueues(instances)
	for name, g := range groups {
		if g.Parked > 0 {
			counts[name] = g.Parked
		}
	}
	return counts, err
}
