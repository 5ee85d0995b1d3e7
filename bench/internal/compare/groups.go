package compare

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// program is the shape of a service whose subscriptions each have a topic of their own.
type program struct{ subscriptions, groups int }

func (p program) String() string {
	return fmt.Sprintf("subscriptions: %d, groups: %d", p.subscriptions, p.groups)
}

// largeProgram has 200 subscriptions in 20 groups, except in a smoke run.
func largeProgram(o options) program {
	if o.smoke {
		return program{subscriptions: 4, groups: 2}
	}
	return program{subscriptions: 200, groups: 20}
}

func (s *site) numberedGroup(i int) string { return s.group() + "_" + strconv.Itoa(i) }

// subscriptionsOf returns the subscriptions of a program and their topics. Their handlers count in t.
func (s *service) subscriptionsOf(p program, t *tally, options ...subscribe.Option) (subs []subscribe.Subscription, topics []string) {
	for i := range p.groups {
		s.removeQueue(s.numberedGroup(i)+".v1", s.name)
	}
	for i := range p.subscriptions {
		topics = append(topics, "topic."+strconv.Itoa(i))
		own := append([]subscribe.Option{subscribe.Group(s.numberedGroup(i % p.groups))}, options...)
		subs = append(subs, subscribe.To(topics[i], sleeping(0, t), own...))
	}
	return subs, topics
}

// manyGroups measures the rate of one instance, from the publisher to the handlers. Each message goes to one
// subscription. The row on memqueue shows what remains without the broker's work for each queue.
func manyGroups(o options) []scenario {
	large := largeProgram(o)
	variants := func(adjust func(*cap.Options)) (list []variant) {
		for _, p := range []program{{subscriptions: 1, groups: 1}, {subscriptions: large.subscriptions, groups: 1}, large} {
			list = append(list, variant{p.String(), 20_000, workload(func(ctx context.Context, s *service) (measure, error) {
				s.adjust = adjust
				t := newTally(s.messages)
				subs, topics := s.subscriptionsOf(p, t)
				if err := s.addInstances(ctx, 1, subs...); err != nil {
					return measure{}, err
				}
				if err := rest(ctx, s.scaled(time.Second)); err != nil { // The receivers connect after Start.
					return measure{}, err
				}
				return s.throughput(ctx, t, 0, topics...)
			})})
		}
		return list
	}
	inProcess := onRabbit(o, "subscriptions", 0, variants(func(o *cap.Options) { o.Transport = memqueue.New(memqueue.Config{}) })...)
	inProcess[0].transport = "memqueue"
	return append(onRabbit(o, "subscriptions", 0, variants(nil)...), inProcess...)
}

// startInFleet measures the Start of a large program beside its running instances, and what those cost while they are idle.
func startInFleet(o options) []scenario {
	instances := 16
	if o.smoke {
		instances = 2
	}
	name := fmt.Sprintf("%s, instances: %d", largeProgram(o), instances)
	return onRabbit(o, "start", 1, variant{name, 0, workload(func(ctx context.Context, s *service) (measure, error) {
		subs, _ := s.subscriptionsOf(largeProgram(o), newTally(0))
		statements, err := s.countStatements()
		if err != nil {
			return measure{}, err
		}
		if err := s.addInstances(ctx, instances, subs...); err != nil {
			return measure{}, err
		}
		m, err := s.idleCost(ctx, statements, s.scaled(12*time.Second), s.scaled(30*time.Second))
		if err != nil {
			return measure{}, err
		}
		start := func(name string, subs ...subscribe.Subscription) error {
			statements, err := s.countStatements() // The new instance gets a pool of its own.
			if err != nil {
				return err
			}
			err = timeSteps(m.figures, step{name, func() error { return s.addInstances(ctx, 1, subs...) }})
			m.figures["statements for "+name] = float64(statements.Load())
			return err
		}
		if err := start("Start", subs...); err != nil {
			return measure{}, err
		}
		added := subscribe.To("added", nothing, subscribe.Group(s.numberedGroup(0)))
		return m, start("Start with a new subscription", append(subs, added)...)
	})})
}
