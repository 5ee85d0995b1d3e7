package compare

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/capbus/gocap/subscribe"
)

// manySubscriptions spreads the same messages over one subscription, and over 200 in 20 groups. The
// statements are counted in a run of their own, because the proxy that counts them lowers the rate.
func manySubscriptions(o options) []scenario {
	of := func(stage string, keys, runs int, counted bool) []scenario {
		many := spread{subscriptions: 200, groups: 20, keys: keys, counted: counted}
		if o.smoke {
			many.subscriptions, many.groups = 4, 2
		}
		one := many
		one.subscriptions, one.groups = 1, 1
		return onRabbit(o, stage, runs, one.variant(), many.variant())
	}
	return slices.Concat(
		of("rate with order", 5000, o.runs, false), of("rate without order", 0, o.runs, false),
		of("statements with order", 5000, 1, true), of("statements without order", 0, 1, true),
	)
}

// spread is a service in which each message goes to one subscription. With keys, they are ordered.
type spread struct {
	subscriptions, groups, keys int
	counted                     bool
}

func (p spread) variant() variant {
	return variant{fmt.Sprintf("subscriptions: %d", p.subscriptions), 20_000, workload(p.run)}
}

func (p spread) run(ctx context.Context, s *service) (m measure, err error) {
	statements := new(atomic.Int64)
	if p.counted {
		if statements, err = s.countStatements(); err != nil {
			return m, err
		}
	}
	t := newTally(s.messages)
	topics, subs := make([]string, p.subscriptions), make([]subscribe.Subscription, p.subscriptions)
	for i := range subs {
		group := s.group() + strconv.Itoa(i%p.groups)
		if i < p.groups {
			s.removeQueue(group+".v1", s.name)
		}
		opts := []subscribe.Option{subscribe.Group(group)}
		if p.keys > 0 {
			opts = append(opts, subscribe.Ordered())
		}
		topics[i] = "topic." + strconv.Itoa(i)
		subs[i] = subscribe.To(topics[i], sleeping(0, t), opts...)
	}
	if err := s.addInstances(ctx, 1, subs...); err != nil {
		return m, err
	}
	before := statements.Load()
	m, err = s.throughput(ctx, t, p.keys, topics...)
	if p.counted {
		m.figures = map[string]float64{"statements": float64(statements.Load() - before)}
	}
	return m, err
}
