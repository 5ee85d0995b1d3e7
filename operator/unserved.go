package operator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
)

// UnservedGroup is a group that has subscriptions, but no instance. That need not be a fault, because a role may run
// only at times.
type UnservedGroup struct {
	Name string `json:"name"`
	// Since is when an instance has last had it, to within a minute or two. It is zero if that is unknown.
	Since time.Time `json:"since,omitzero"`
	// InBroker means that its new messages wait in the broker, where no instance counts them.
	InBroker bool `json:"in_broker,omitempty"`
	// Subscribers are its subscriptions, sorted.
	Subscribers []string `json:"subscribers"`
}

// UnservedGroups returns the groups for which a result of Stats has no instance, sorted by name. It leaves out those of
// subscribe.Broadcast, whose messages do not wait.
func (o *Operator) UnservedGroups(ctx context.Context, stats Stats) ([]UnservedGroup, error) {
	list, err := o.unservedGroups(ctx, stats)
	if err != nil {
		return nil, fmt.Errorf("operator: groups without an instance: %w", err)
	}
	return list, nil
}

func (o *Operator) unservedGroups(ctx context.Context, stats Stats) (list []UnservedGroup, _ error) {
	subscribers := map[string][]string{}
	for _, a := range stats.Absent {
		if !slices.ContainsFunc(stats.Instances, func(in Instance) bool { return in.Serves(a.Group) }) {
			subscribers[a.Group] = append(subscribers[a.Group], a.Subscriber)
		}
	}
	if len(subscribers) == 0 {
		return nil, nil
	}
	defined, err := o.readDefinitions(ctx)
	if err != nil {
		return nil, err
	}
	retentions, err := metadata.Open[metadata.Retention](o.store, metadata.Retentions).All(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(subscribers)) {
		u := UnservedGroup{Name: name, Subscribers: subscribers[name]}
		versions := defined.of(name)
		if slices.ContainsFunc(versions, func(g *groupdef.Group) bool { return g.IsBroadcast(u.Subscribers[0]) }) {
			continue
		}
		for _, g := range versions {
			queue, err := metadata.FindGroupQueue(ctx, o.store, sourceOf(g))
			if err != nil {
				return nil, err
			}
			u.InBroker = u.InBroker || queue == nil || queue.Name != ""
		}
		for _, r := range retentions {
			if slices.Contains(r.Groups, name) && r.LastSeen().After(u.Since) {
				u.Since = r.LastSeen().UTC()
			}
		}
		list = append(list, u)
	}
	return list, nil
}
