package operator

import (
	"slices"

	"github.com/capbus/gocap/internal/message/sibling"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// PauseEffects is what a pause does beside stopping the handlers.
type PauseEffects struct {
	// Delayed has the other subscriptions whose messages can wait for the paused ones with their key, sorted. These are the
	// siblings, and those that wait for a sibling in turn.
	Delayed []string
	// SagaParticipants has those of the paused and delayed subscriptions that are participants of sagas. Their steps
	// time out during the pause, and are compensated, even if the group of the coordinator is paused too.
	SagaParticipants []string
}

// EffectsOfPause describes the pause of a subscription, or of a whole group if id has no Subscriber.
func EffectsOfPause(instances []Instance, id SubscriptionID) (e PauseEffects) {
	stopped := linkedTo(siblingsIn(instances, id.Group), id.Subscriber)
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if s.SagaParticipant && s.Group == id.Group && (id.Subscriber == "" || slices.Contains(stopped, s.Name)) {
				e.SagaParticipants = append(e.SagaParticipants, s.Name)
			}
		}
	}
	e.SagaParticipants = distinctNames(e.SagaParticipants)
	e.Delayed = slices.DeleteFunc(stopped, func(name string) bool { return name == id.Subscriber })
	return e
}

func siblingsIn(instances []Instance, group string) *sibling.Programs {
	programs := new(sibling.Programs)
	for _, in := range instances {
		topics := map[string]string{}
		for _, s := range in.Subscriptions {
			if s.HasSiblings && s.Group == group {
				topics[s.Name] = s.Topic
			}
		}
		programs.Add(topics)
	}
	return programs
}

// ofVersion returns the instances that handle the rows of a version.
func ofVersion(instances []Instance, version string) []Instance {
	return slices.DeleteFunc(slices.Clone(instances), func(in Instance) bool {
		return in.Version != version && !slices.Contains(in.AlsoVersions, version)
	})
}

func siblingRow(row *storage.Row) sibling.Row {
	return sibling.Row{Subscriber: row.Subscriber, Key: row.Key, ID: row.ID, Seq: row.Position.Seq}
}

// retrySiblings tells a retry which subscriptions of a group keep an order together.
type retrySiblings struct {
	group    string
	running  []Instance
	reported *sibling.Programs
	// defined has all subscriptions with the default order. A definition does not say whether they are in one
	// program, or what their transport can do.
	defined *sibling.Programs
	pairs   map[[2]string]siblingPair
}

// siblingPair describes the subscription of a failed row, and that of a later one.
type siblingPair struct {
	ordered bool // they are siblings, or may be
	waits   bool // no instance would start the later row before the failed one
}

func newRetrySiblings(group string, running []Instance, definitions []*groupdef.Group) *retrySiblings {
	r := &retrySiblings{group: group, running: running, reported: siblingsIn(running, group), defined: new(sibling.Programs), pairs: map[[2]string]siblingPair{}}
	for _, g := range definitions {
		topics := map[string]string{}
		for _, s := range g.Subscriptions {
			if g.Name == group && s.Order == groupdef.ByPublisher && len(s.Handlers) > 0 {
				topics[s.Name] = s.Handlers[0].Topic
			}
		}
		r.defined.Add(topics)
	}
	return r
}

func (r *retrySiblings) any() bool { return r.reported.Any() || r.defined.Any() }

// pair relies on the definition unless a running instance has both subscriptions.
func (r *retrySiblings) pair(failed, later string) siblingPair {
	names := [2]string{failed, later}
	if p, known := r.pairs[names]; known {
		return p
	}
	p := siblingPair{ordered: r.reported.Are(failed, later), waits: true}
	runTogether := false
	for _, in := range r.running {
		first, hasFirst := in.Subscription(SubscriptionID{r.group, failed})
		second, hasSecond := in.Subscription(SubscriptionID{r.group, later})
		runTogether = runTogether || hasFirst && hasSecond
		if hasSecond && (!first.HasSiblings || !second.HasSiblings) {
			p.waits = false
		}
	}
	p.ordered = p.ordered || !runTogether && r.defined.Are(failed, later)
	r.pairs[names] = p
	return p
}

// orders reports whether a row is in a sibling of the candidate's subscription, and has its publisher and key, or may have.
func (r *retrySiblings) orders(c *candidate, row *storage.Row) bool {
	return sibling.Orders(c.key) && (row.Key == c.key || row.Erased) && r.pair(c.Subscriber, row.Subscriber).ordered
}

// holdsBack reports whether a poll finds a later row of a sibling blocked once the candidate is unfinished.
func (r *retrySiblings) holdsBack(c *candidate, row *storage.Row) bool {
	first := siblingRow(c.Row)
	later := siblingRow(row)
	blocks := r.reported.Blocks(first, later) || r.defined.Blocks(first, later)
	return blocks && row.Version == c.Version && r.orders(c, row) && r.pair(c.Subscriber, row.Subscriber).waits
}
