package dashboard

import (
	"context"
	"slices"

	"github.com/capbus/gocap/operator"
)

type subscriptionsPage struct {
	Groups     []*groupCard
	Unreported bool
}

type groupCard struct {
	operator.GroupStats

	Rows   []*subscriptionRow
	Paused int // instances that have paused the group
}

type subscriptionRow struct {
	operator.SubscriptionID

	Declared operator.Subscription // by the newest instance that has it
	Topics   []string
	Pause    *operator.Pause
	// These count the instances that have the subscription, and those that have paused it.
	Instances, Paused int
	OlderInstance     bool
}

func (d *Dashboard) subscriptions(ctx context.Context, r *request) error {
	op, _ := r.service.scanner(ctx, r)
	stats, err := op.Stats(ctx)
	if err != nil {
		return err
	}
	p := subscriptionsPage{Unreported: slices.ContainsFunc(stats.Instances, func(in operator.Instance) bool { return in.Unreported })}
	for _, g := range stats.Groups {
		p.Groups = append(p.Groups, newGroupCard(g, stats))
	}
	return render(d, r, "subscriptions", p)
}

func newGroupCard(g operator.GroupStats, stats operator.Stats) *groupCard {
	card := &groupCard{GroupStats: g}
	for _, in := range stats.Instances {
		if slices.Contains(in.Paused, g.Name) {
			card.Paused++
		}
		for _, s := range in.Subscriptions {
			if s.Group == g.Name {
				card.row(s.ID(), stats.Instances)
			}
		}
	}
	for _, p := range stats.SubscriptionPauses {
		if p.Group == g.Name {
			card.row(p.ID(), stats.Instances).Pause = &p.Pause
		}
	}
	return card
}

// row returns the row of a subscription, and adds it if it is new.
func (c *groupCard) row(id operator.SubscriptionID, instances []operator.Instance) *subscriptionRow {
	if i := slices.IndexFunc(c.Rows, func(row *subscriptionRow) bool { return row.SubscriptionID == id }); i >= 0 {
		return c.Rows[i]
	}
	c.Rows = append(c.Rows, newSubscriptionRow(id, instances))
	return c.Rows[len(c.Rows)-1]
}

func newSubscriptionRow(id operator.SubscriptionID, instances []operator.Instance) *subscriptionRow {
	row := &subscriptionRow{Topics: operator.TopicsOf(instances, id), OlderInstance: operator.HasOlderInstance(instances, id)}
	row.SubscriptionID = id
	for _, in := range instances {
		if i := slices.IndexFunc(in.Subscriptions, func(s operator.Subscription) bool { return s.ID() == id }); i >= 0 {
			row.Declared = in.Subscriptions[i]
			row.Instances++
		}
		if slices.Contains(in.PausedSubscriptions, id) {
			row.Paused++
		}
	}
	return row
}

func (r *request) subscription() operator.SubscriptionID {
	return operator.SubscriptionID{Group: r.Form.Get("group"), Subscriber: r.Form.Get("subscriber")}
}

// confirmPause explains what the pause of a subscription does.
func (d *Dashboard) confirmPause(ctx context.Context, r *request) error {
	instances, err := r.service.op.Instances(ctx)
	if err != nil {
		return err
	}
	row := newSubscriptionRow(r.subscription(), instances)
	switch {
	case row.Instances == 0:
		return operator.ErrUnknownSubscription
	case !row.Declared.Pausable():
		return operator.ErrNotPausable
	case row.OlderInstance:
		return operator.ErrOlderInstance
	}
	return render(d, r, "pause", row)
}
