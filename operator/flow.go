package operator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/transport"
)

// Flow is a tree of messages: the first cause of a message, and all that followed from it.
type Flow struct {
	Root *Step `json:"root"`
	// Partial means that a bound was reached, so there may be more causes or effects.
	Partial bool `json:"partial,omitempty"`
	// Removed means that an operator may have deleted or erased some of its messages, so steps may be missing.
	Removed bool `json:"removed,omitempty"`
	// Failed lists the services that could not be read.
	Failed []ServiceError `json:"failed,omitempty"`
}

// Step is one message of a Flow. Its rows have no bodies.
type Step struct {
	MessageID string `json:"message_id"`
	Topic     string `json:"topic"` // empty if no row of the message was found
	// Published is nil if the publisher is not among the services, or has deleted the row.
	Published  *Message    `json:"published,omitempty"`
	Deliveries []*Delivery `json:"deliveries"`

	cause, causeGroup string
}

// Delivery is what one subscription did with a message.
type Delivery struct {
	Service string `json:"service,omitempty"`
	Group   string `json:"group"`
	// Subscriber is set if several subscriptions of the group have received the message. A message names only
	// the group that published it, so the Caused of the first subscription then covers all of them.
	Subscriber string `json:"subscriber,omitempty"`
	// Received is nil if the inbox has no row: the message has not arrived or has been deleted, or
	// the group has no inbox.
	Received    *Message `json:"received,omitempty"`
	BrokerRetry bool     `json:"broker_retry,omitempty"`
	// Stopped means that the inbox has no row, and that no running instance reports the group.
	Stopped bool `json:"stopped,omitempty"`
	// Paused means that the message has no finished row, and that the group is paused: by an operator, which Pause then
	// describes, or in each of its instances. Without a row, a sent message waits in the broker, unless the group has
	// handled and deleted it before.
	Paused bool   `json:"paused,omitempty"`
	Pause  *Pause `json:"pause,omitempty"`
	// Caused holds the messages that the handler published.
	Caused []*Step `json:"caused,omitempty"`
}

// maxFlowSteps bounds the messages of a flow, and maxFlowCauses those before the given one.
const maxFlowSteps, maxFlowCauses = 60, 20

// Flow follows the header cap-cause-id from a message back to its first cause, and from there
// forward through all services. Causes have no index, so it scans each outbox around the time at
// which that service handled the message. It can fail with ErrNotFound.
func (s Services) Flow(ctx context.Context, messageID string) (Flow, error) {
	if messageID == "" {
		return Flow{}, fmt.Errorf("operator: flow: %w: the id is empty", ErrInvalid)
	}
	t := s.newTracer()
	step := t.read(ctx, []string{messageID})[0]
	if step.Topic == "" && len(t.flow.Failed) == 0 {
		return Flow{}, fmt.Errorf("operator: flow of %.255q: %w", messageID, ErrNotFound)
	}
	level := []*Step{step}
	for step.cause != "" && t.steps[step.cause] == nil {
		if len(level) > maxFlowCauses {
			t.flow.Partial = true
			break
		}
		cause := t.read(ctx, []string{step.cause})[0]
		cause.attach(step)
		step = cause
		level = append(level, cause)
	}
	t.flow.Root = step
	for len(level) > 0 {
		level = t.read(ctx, t.effects(ctx, level))
		for _, effect := range level {
			if cause := t.steps[effect.cause]; cause != nil && !slices.Contains(level, cause) { // or it was deleted meanwhile
				cause.attach(effect)
			}
		}
	}
	t.flow.Removed = slices.ContainsFunc(slices.Collect(maps.Values(t.steps)), t.mayLackSteps)
	return t.flow, nil
}

// Deliveries returns what each group did with a message, as Flow does, but without the search for causes and effects.
func (s Services) Deliveries(ctx context.Context, messageID string) ([]*Delivery, []ServiceError) {
	if messageID == "" {
		return nil, nil
	}
	t := s.newTracer()
	step := t.read(ctx, []string{messageID})[0]
	return step.Deliveries, t.flow.Failed
}

func (s Services) newTracer() *tracer {
	return &tracer{services: s, steps: map[string]*Step{}, published: map[string]*Message{}, groups: map[string]serviceGroups{}}
}

// tracer builds a Flow in rounds, each of which reads all services at the same time.
type tracer struct {
	services Services
	flow     Flow
	steps    map[string]*Step // by message id
	began    time.Time        // when the oldest of their rows was added
	// published has the outbox rows that a scan has found, which need no lookup in every service.
	published map[string]*Message

	mu     sync.Mutex               // during a round
	groups map[string]serviceGroups // by service
}

// serviceGroups is what a service knows of its groups.
type serviceGroups struct {
	instances []Instance
	stopped   []metadata.KnownGroup
	pauses    []Pause
	removals  removals
}

func (g serviceGroups) addPause(d *Delivery) {
	if m := d.Received; m != nil && (m.State == Succeeded || m.State == Failed || m.Running) {
		return
	}
	if i := slices.IndexFunc(g.pauses, func(p Pause) bool { return p.Group == d.Group }); i >= 0 {
		d.Pause = &g.pauses[i]
	}
	hasPaused := func(in Instance) bool { return slices.Contains(in.Paused, d.Group) }
	receives := func(in Instance) bool { return in.Serves(d.Group) && !hasPaused(in) }
	d.Paused = d.Pause != nil || slices.ContainsFunc(g.instances, hasPaused) && !slices.ContainsFunc(g.instances, receives)
}

func round[T any](ctx context.Context, t *tracer, read func(context.Context, *Operator) ([]T, error)) []T {
	values, failed := Each(ctx, t.services.without(t.flow.Failed), read)
	t.flow.Failed = append(t.flow.Failed, failed...)
	return slices.Concat(values...)
}

// read adds the steps of some messages, with their rows in all services.
func (t *tracer) read(ctx context.Context, ids []string) []*Step {
	if len(ids) == 0 {
		return nil
	}
	first := len(t.steps) == 0
	steps := make([]*Step, len(ids))
	for i, id := range ids {
		steps[i] = &Step{MessageID: id, Deliveries: []*Delivery{}}
		t.steps[id] = steps[i]
		if m := t.published[id]; m != nil {
			steps[i].add(m)
		}
	}
	type row struct {
		of *Step
		*Message
	}
	for _, r := range round(ctx, t, func(ctx context.Context, o *Operator) (rows []row, err error) {
		if first {
			err = t.readGroups(ctx, o)
		}
		var messages []*Message
		for _, step := range steps {
			for _, box := range []Box{Published, Received} {
				if err != nil {
					return nil, err
				}
				if box == Published && step.Published != nil {
					continue
				}
				var l Listing
				l, err = o.List(ctx, Filter{Box: box, MessageID: step.MessageID}, Page{Content: true})
				if l.Next != "" {
					t.setPartial()
				}
				for _, m := range l.Messages {
					rows = append(rows, row{step, m})
				}
				messages = append(messages, l.Messages...)
			}
		}
		o.markRunning(t.groupsOf(o).instances, messages)
		return rows, err
	}) {
		r.of.add(r.Message)
		t.began = earlier(t.began, r.AddedAt)
	}
	for _, step := range steps {
		step.nameSubscriptions()
		t.addSubscribers(step)
		for _, d := range step.Deliveries {
			t.groups[d.Service].addPause(d)
		}
	}
	return steps
}

func (t *tracer) setPartial() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flow.Partial = true
}

func (t *tracer) readGroups(ctx context.Context, o *Operator) (err error) {
	var g serviceGroups
	if g.instances, err = o.Instances(ctx); err != nil {
		return err
	}
	g.instances = WithoutSilent(g.instances)
	if g.removals, err = o.lastRemovals(ctx); err != nil {
		return err
	}
	if g.stopped, err = o.stoppedGroups(ctx, g.instances); err != nil {
		return err
	}
	if g.pauses, err = o.Pauses(ctx); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.groups[o.service] = g
	return nil
}

func (t *tracer) groupsOf(o *Operator) serviceGroups {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.groups[o.service]
}

func (s *Step) add(m *Message) {
	m.Body = nil
	s.Topic = cmp.Or(s.Topic, m.Topic)
	if s.cause == "" {
		s.cause = m.Headers[transport.HeaderCauseID]
		s.causeGroup = m.Headers[transport.HeaderCauseGroup]
	}
	if m.Box == Published.String() {
		s.Published = cmp.Or(s.Published, m)
	} else if !slices.ContainsFunc(s.Deliveries, func(d *Delivery) bool { return d.Received.ID == m.ID }) { // services may share tables
		s.Deliveries = append(s.Deliveries, &Delivery{Service: m.Service, Group: m.Group, Received: m})
	}
}

// nameSubscriptions tells the rows of one group apart.
func (s *Step) nameSubscriptions() {
	for _, d := range s.Deliveries {
		for _, other := range s.Deliveries {
			if other.Service == d.Service && other.Group == d.Group && other.Received.Subscriber != d.Received.Subscriber {
				d.Subscriber = d.Received.Subscriber
			}
		}
	}
}

// addSubscribers adds the groups that should get a message, but have no row of it. A group gets a message once, so one
// row stands for all services that have the group, as shards do.
func (t *tracer) addSubscribers(s *Step) {
	serviceOf := map[string]string{} // by instance, because services may share tables
	expect := func(instance, pattern string, want Delivery) {
		serviceOf[instance] = cmp.Or(serviceOf[instance], want.Service)
		known := slices.ContainsFunc(s.Deliveries, func(d *Delivery) bool {
			return d.Group == want.Group && (d.Service == want.Service || d.Received != nil && !d.Received.isInHomeInbox())
		})
		if !known && serviceOf[instance] == want.Service && s.Topic != "" && transport.Match(pattern, s.Topic) {
			s.Deliveries = append(s.Deliveries, &want)
		}
	}
	services := t.services.without(t.flow.Failed)
	for _, o := range services {
		for _, in := range t.groups[o.service].instances {
			for _, sub := range in.Subscriptions {
				if !sub.forwardsToShards() {
					expect(in.ID, sub.Topic, Delivery{Service: o.service, Group: sub.Group, BrokerRetry: sub.BrokerRetry})
				}
			}
		}
		for _, g := range t.groups[o.service].stopped {
			for _, topic := range g.Topics {
				if !g.Forwards {
					expect(g.Instance, topic, Delivery{Service: o.service, Group: g.Name, BrokerRetry: g.BrokerRetry, Stopped: true})
				}
			}
		}
	}
	for _, o := range services { // a pause of the home bus holds back what the shards expect
		for _, in := range t.groups[o.service].instances {
			for _, sub := range in.Subscriptions {
				if sub.forwardsToShards() && slices.ContainsFunc(s.Deliveries, func(d *Delivery) bool { return d.Group == sub.Group }) {
					expect(in.ID, sub.Topic, Delivery{Service: o.service, Group: sub.Group})
				}
			}
		}
	}
	slices.SortStableFunc(s.Deliveries, func(a, b *Delivery) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Group, b.Group), cmp.Compare(a.Subscriber, b.Subscriber))
	})
}

// attach puts an effect below the group that its header names, preferably in its own service.
func (s *Step) attach(effect *Step) {
	var by *Delivery
	for _, d := range s.Deliveries {
		if d.Group == effect.causeGroup && (by == nil || effect.Published != nil && d.Service == effect.Published.Service && by.Service != d.Service) {
			by = d
		}
	}
	if by == nil {
		by = &Delivery{Group: effect.causeGroup}
		if effect.Published != nil {
			by.Service = effect.Published.Service
		}
		s.Deliveries = append(s.Deliveries, by)
	}
	by.Caused = append(by.Caused, effect)
}
