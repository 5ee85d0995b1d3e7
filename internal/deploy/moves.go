package deploy

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
)

// A handler moves to another subscription when it joins or leaves a shared order. Package consumer/rollout moves its rows.

// claim adds this instance's subscriptions to a definition, with the handlers that no instance runs in another.
// It leaves a handler in a paused subscription, because the pause would not apply to its messages elsewhere.
func (d *Deployer) claim(ctx context.Context, g *groupdef.Group, peers []operator.Instance) error {
	g.KeepOneAssignment()
	staying := d.runningIn(g.Name, peers)
	if len(d.handlersElsewhere(g)) > 0 {
		pauses, err := metadata.Open[operator.SubscriptionPause](d.cfg.Storage, metadata.SubscriptionPauses).All(ctx)
		if err != nil {
			return fmt.Errorf("read the pauses of subscriptions: %w", err)
		}
		for _, p := range pauses {
			if s := g.Subscription(p.Subscriber); s != nil && p.Group == g.Name {
				staying = append(staying, *s)
			}
		}
	}
	for _, own := range d.program[g.Name] {
		g.Claim(own, staying)
	}
	return nil
}

// handlersElsewhere returns this instance's handlers that a definition has in another subscription.
func (d *Deployer) handlersElsewhere(g *groupdef.Group) (names []string) {
	for _, own := range d.program[g.Name] {
		for _, h := range own.Handlers {
			if g.IsElsewhere(own.Name, h) {
				names = append(names, h.Name)
			}
		}
	}
	return names
}

// withOlderRows returns the handlers that a definition has yet to get, and that have rows under a subscriber which it
// may not know, by subscription. Such rows are older than the definition, or imported.
func (d *Deployer) withOlderRows(ctx context.Context, g *groupdef.Group) (map[string][]groupdef.Handler, error) {
	var subscribers []string
	found := map[string][]groupdef.Handler{}
	for _, own := range d.program[g.Name] {
		for _, h := range own.Handlers {
			if g.AssignedTo(h) != nil {
				continue
			}
			if subscribers == nil {
				var err error
				if subscribers, err = d.subscribersInAllVersions(ctx, g.Name); err != nil {
					return nil, err
				}
			}
			hasRows := func(name string) bool { return name != own.Name && slices.Contains(subscribers, name) }
			if slices.ContainsFunc(g.NamesOf(&own, h), hasRows) {
				found[own.Name] = append(found[own.Name], h)
			}
		}
	}
	return found, nil
}

// subscribersInAllVersions never returns nil without an error.
func (d *Deployer) subscribersInAllVersions(ctx context.Context, group string) ([]string, error) {
	all := []string{}
	for _, version := range append([]string{d.cfg.Self.Version}, d.cfg.Self.AlsoVersions...) {
		names, err := d.cfg.Storage.Subscribers(ctx, version, group)
		if err != nil {
			return nil, fmt.Errorf("storage: list the subscribers of group %s: %w", group, err)
		}
		all = append(all, names...)
	}
	return all, nil
}

// logWaitingHandlers explains why a new instance does not run some of its handlers yet.
func (d *Deployer) logWaitingHandlers(ctx context.Context, g *groupdef.Group) {
	if names := d.handlersElsewhere(g); len(names) > 0 {
		d.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "handlers join or leave an order, and run here once their former subscription has neither an instance nor a pause",
			slog.String("group", g.Name), slog.Any("handlers", names))
	}
}
