package deploy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/operator"
)

// Prepare adds the subscriptions to the definitions of their groups, and returns once every receiver obeys
// those. It runs before a queue is declared, and before the leases are taken, which nothing would renew while it waits.
func (d *Deployer) Prepare(ctx context.Context) error {
	if err := d.checkDeleting(ctx); err != nil || len(d.program) == 0 {
		return err
	}
	stored, err := d.checkProgram(ctx)
	if err != nil {
		return err
	}
	// The report comes first, so that nobody takes a topic or a subscription away that this instance is about to add.
	if err := d.storeFirstReport(ctx); err != nil {
		return err
	}
	unconfirmed := map[string]int64{}
	for _, group := range slices.Sorted(maps.Keys(d.program)) {
		g, err := d.define(ctx, group, stored)
		if err != nil {
			return err
		}
		d.logWaitingHandlers(ctx, g)
		if g.Obeyed < g.Revision {
			unconfirmed[group] = g.Revision
		}
	}
	if err := d.awaitReceivers(ctx, unconfirmed); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	// Another role of the program that finds this instance must also find its groups. The reporter repeats a failed write.
	_ = d.cfg.Topology.Flush(ctx, nil)
	if _, err := d.cfg.Consumer.Definitions().Read(ctx); err != nil {
		return fmt.Errorf("storage: read the definitions of the groups: %w", err)
	}
	return nil
}

// checkDeleting finds the one missing privilege on the metadata table that no other step of Start would show.
func (d *Deployer) checkDeleting(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	if err := d.cfg.Reports.Delete(ctx, d.cfg.Self.ID); err != nil {
		return fmt.Errorf("storage: %w", err)
	}
	return nil
}

func (d *Deployer) storeFirstReport(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	d.reported = true
	self := d.cfg.Self
	self.ReportedAt = time.Now()
	if err := d.cfg.Reports.Put(ctx, self.ID, self, 2*metadata.DescribeInterval); err != nil {
		return fmt.Errorf("storage: report the instance: %w", err)
	}
	return nil
}

// define merges the program's subscriptions into the definition of a group.
func (d *Deployer) define(ctx context.Context, group string, s *startState) (*groupdef.Group, error) {
	for {
		bounded, cancel := context.WithTimeout(ctx, replyTimeout)
		g, err := groupdef.Update(bounded, d.cfg.Storage, d.cfg.Self.Version, group, func(g *groupdef.Group) error {
			if err := d.checkUnbinding(bounded, g); err != nil {
				return err
			}
			older, err := d.withOlderRows(bounded, g)
			if err == nil {
				err = d.completeAndCheck(bounded, g, s)
			}
			if err == nil {
				err = d.claim(bounded, g, s.peers)
			}
			if err != nil {
				return err
			}
			for _, own := range d.program[group] {
				g.Adopt(own)
				for _, h := range older[own.Name] {
					g.Await(g.AssignedTo(h).Name, h.Name)
				}
			}
			g.Narrow(d.runningIn(group, s.peers), func(*groupdef.Subscription, groupdef.Handler) bool { return false })
			g.Starter = d.cfg.Self.ID
			return nil
		})
		cancel()
		if err == nil {
			return g, nil
		}
		if !errors.Is(err, errUnbinding) || !backoff.Sleep(ctx, groupdef.MaxAge) {
			return nil, fmt.Errorf("store the definition of group %s: %w", group, err)
		}
	}
}

// awaitReceivers returns when the running instances obey the given revisions of groups, and records that.
func (d *Deployer) awaitReceivers(ctx context.Context, revisions map[string]int64) error {
	if len(revisions) == 0 {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	peers, err := d.readPeers(bounded) // an instance that reports later reads the new definitions
	if err != nil {
		return fmt.Errorf("storage: %w", err)
	}
	var wait time.Duration
	for group := range revisions {
		for _, in := range peers {
			if in.Serves(group) || d.cfg.InProcess { // with an in-process queue, each sender stores rows
				wait = groupdef.MaxAge
			}
		}
	}
	if wait > 0 {
		d.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "waiting for running instances to learn of changed subscriptions", slog.Duration("wait", wait))
		if !backoff.Sleep(ctx, wait) {
			return fmt.Errorf("wait %s for running instances to learn of changed subscriptions: %w; give Start more time", wait, ctx.Err())
		}
	}
	bounded, cancel = context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	for group, revision := range revisions {
		_, _ = groupdef.Update(bounded, d.cfg.Storage, d.cfg.Self.Version, group, func(g *groupdef.Group) error { // after an error, the next Start waits too
			g.Obeyed = max(g.Obeyed, revision)
			return nil
		})
	}
	return nil
}

// orderObserver is the transport of a shard in package capshard.
type orderObserver interface {
	// OrderExtended is called before the bus announces a new handler in an order.
	OrderExtended()
}

func extendsOrder(routes []consumer.Route, peers []operator.Instance) bool {
	return slices.ContainsFunc(routes, func(rt consumer.Route) bool {
		return slices.ContainsFunc(peers, func(in operator.Instance) bool { return lacksHandler(in, rt) })
	})
}

// lacksHandler reports whether an instance has a shared order without all of its handlers.
func lacksHandler(in operator.Instance, rt consumer.Route) bool {
	topics := operator.TopicsOf([]operator.Instance{in}, operator.SubscriptionID{Group: rt.Group, Subscriber: rt.Name})
	return len(topics) > 0 && slices.ContainsFunc(rt.Handlers, func(m consumer.Route) bool { return !slices.Contains(topics, m.Topic) })
}
