package deploy

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
)

// readPeers returns the other instances that receive from the queues of this version, newest first. It also
// tells the consumer which versions succeed this one, and which of its groups have other instances.
func (d *Deployer) readPeers(ctx context.Context) ([]operator.Instance, error) {
	instances, err := d.cfg.Reports.All(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the running instances: %w", err)
	}
	d.cfg.Consumer.Rollout().SetSuccessors(successorsOf(d.cfg.Self.Version, instances))
	instances = slices.DeleteFunc(instances, func(in operator.Instance) bool { return in.ID == d.cfg.Self.ID || in.Version != d.cfg.Self.Version })
	slices.SortStableFunc(instances, func(a, b operator.Instance) int { return b.StartedAt.Compare(a.StartedAt) })
	served := map[string]bool{}
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			served[s.Group] = true
		}
	}
	d.cfg.Consumer.Rollout().SetServedElsewhere(served)
	return instances, nil
}

func successorsOf(version string, instances []operator.Instance) (versions []string) {
	for _, in := range instances {
		if slices.Contains(in.AlsoVersions, version) {
			versions = append(versions, in.Version)
		}
	}
	return versions
}

// programOf returns the subscriptions in an instance's report.
func programOf(in operator.Instance) groupdef.Program {
	p := groupdef.Program{}
	for _, s := range in.Subscriptions {
		handler := groupdef.Handler{Name: s.Handler, Topic: s.Topic}
		list := p[s.Group]
		if last := len(list) - 1; last >= 0 && list[last].Name == s.Name {
			list[last].Handlers = append(list[last].Handlers, handler)
			continue
		}
		p[s.Group] = append(list, groupdef.Subscription{
			Name: s.Name, Handlers: []groupdef.Handler{handler}, Order: orderOf(s), Service: in.DefaultGroup, Relays: s.Relays, BrokerRetry: s.BrokerRetry,
		})
	}
	return p
}

func orderOf(s operator.Subscription) groupdef.Order {
	switch {
	case s.Sequential:
		return groupdef.Sequential
	case s.Ordered:
		return groupdef.ByKey
	case s.DefaultOrder:
		return groupdef.ByPublisher
	}
	return groupdef.Unordered
}

// ownProgram adds what a report leaves out.
func ownProgram(self operator.Instance, routes []consumer.Route) groupdef.Program {
	p := programOf(self)
	for _, rt := range routes {
		s := p.Subscription(rt.Group, rt.Name)
		s.Holds = rt.Holds
		s.Unrelated = slices.Clone(rt.Unrelated)
		for _, h := range rt.Handlers {
			s.Unrelated = append(s.Unrelated, h.Unrelated...)
		}
	}
	return p
}

// runningIn returns a group's subscriptions in this instance and in the peers whose subscriptions differ from its own.
func (d *Deployer) runningIn(group string, peers []operator.Instance) []groupdef.Subscription {
	running := slices.Clone(d.program[group])
	for _, in := range peers {
		if in.Serves(group) && !slices.Equal(in.Subscriptions, d.cfg.Self.Subscriptions) {
			running = append(running, programOf(in)[group]...)
		}
	}
	return running
}

// RunningWithout implements schedule.Scheduler.RunningWithout. An instance belongs to this service if it has the
// same program, default group and topic prefix. After an error, none is known.
func (d *Deployer) RunningWithout(ctx context.Context) map[string]time.Time {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	peers, _ := d.readPeers(ctx)
	since := map[string]time.Time{}
	for _, in := range peers { // the oldest comes last
		own := in.DefaultGroup != "" && in.DefaultGroup == d.cfg.Self.DefaultGroup && in.Program == d.cfg.Self.Program && in.TopicPrefix == d.cfg.Self.TopicPrefix
		for _, name := range d.cfg.Self.Schedules {
			if own && !slices.Contains(in.Schedules, name) {
				since[name] = in.StartedAt
			}
		}
	}
	return since
}
