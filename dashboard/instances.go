package dashboard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

type groupCard struct {
	operator.GroupStats

	Subscriptions []operator.Subscription
	Served        map[operator.Subscription]int // by how many instances
	Paused        int                           // instances that have paused the group
}

type subscriptionsPage struct {
	Groups     []groupCard
	Unreported bool
}

func (d *Dashboard) subscriptions(ctx context.Context, r *request) error {
	op, _ := r.service.scanner(ctx, r)
	stats, err := op.Stats(ctx)
	if err != nil {
		return err
	}
	p := subscriptionsPage{Unreported: slices.ContainsFunc(stats.Instances, func(in operator.Instance) bool { return in.Unreported })}
	for _, g := range stats.Groups {
		card := groupCard{GroupStats: g, Served: map[operator.Subscription]int{}}
		for _, in := range stats.Instances {
			card.add(in)
		}
		p.Groups = append(p.Groups, card)
	}
	return render(d, r, "subscriptions", p)
}

func (c *groupCard) add(in operator.Instance) {
	if slices.Contains(in.Paused, c.Name) {
		c.Paused++
	}
	for _, s := range in.Subscriptions {
		if s.Group != c.Name {
			continue
		}
		if c.Served[s]++; c.Served[s] == 1 {
			c.Subscriptions = append(c.Subscriptions, s)
		}
	}
}

type instancesPage struct {
	Instances []operator.Instance
	Running   []runningRow
}

// runningRow is an attempt that was under way when its instance last reported.
type runningRow struct {
	operator.Running

	Service, Host string
	PID           int
	For           time.Duration
}

// runningRows lists the longest-running attempt first.
func runningRows(service string, instances []operator.Instance) (rows []runningRow) {
	for _, in := range instances {
		for _, attempt := range in.Running {
			rows = append(rows, runningRow{attempt, service, in.Host, in.PID, max(in.ReportedAt.Sub(attempt.Since), 0)})
		}
	}
	slices.SortStableFunc(rows, func(a, b runningRow) int { return cmp.Compare(b.For, a.For) })
	return rows
}

func (d *Dashboard) instances(ctx context.Context, r *request) error {
	list, err := r.service.op.Instances(ctx)
	if err != nil {
		return err
	}
	return render(d, r, "instances", instancesPage{list, runningRows(r.service.Name, list)})
}
