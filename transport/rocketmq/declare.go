package rocketmq

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// group is the state of a consumer group that outlives its receivers.
type group struct {
	name      string // in RocketMQ
	patterns  patternLog
	sawOthers sync.Map // set of the brokers on which other clients were last seen as members

	mu         sync.Mutex
	topics     []string // the RocketMQ topics of its declared sources
	lastRead   map[remoting.Queue]mark
	unrouted   []Route // of skipped messages
	unreadable notice
}

func (t *Transport) group(src transport.Source) *group {
	name := t.consumerGroup(src.Group)
	g, _ := t.groups.LoadOrStore(src.Group, &group{
		name: name, lastRead: map[remoting.Queue]mark{},
		patterns: patternLog{transport: t, group: name, copies: map[string]patternCopy{}},
	})
	return g.(*group)
}

// VerifySource implements transport.SourceVerifier. It refuses a name in Config.Groups that has no
// offsets in a topic with messages, unless the transport has used it before.
func (t *Transport) VerifySource(ctx context.Context, src transport.Source) error {
	if err := cmp.Or(t.usable(), broker.CheckSource(src), broker.CheckListed("Groups", t.cfg.Groups, src.Group)); err != nil {
		return err
	}
	if t.cfg.Groups[src.Group] == "" {
		return nil
	}
	g := t.group(src)
	if err := g.patterns.sync(ctx, interest{}); err != nil || len(g.patterns.known().Patterns) > 0 {
		return classify(err)
	}
	for _, topic := range t.sourceTopics(src) {
		positions, err := t.positions(ctx, g.name, topic)
		if err != nil {
			return classify(err)
		}
		if unread(positions) > 0 && !slices.ContainsFunc(positions, func(p position) bool { return p.committed != remoting.NoOffset }) {
			return fmt.Errorf("rocketmq: consumer group %q of Config.Groups has no offsets in topic %s, so it would handle %d old messages; "+
				"correct the name, or give the group a position with mqadmin resetOffsetByTime", g.name, topic, unread(positions))
		}
	}
	return nil
}

// Declare implements transport.Declarer. It creates the transport's own topics if they are missing,
// and records the source's patterns. A new group starts at the oldest message.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	if err := t.VerifySource(ctx, src); err != nil {
		return err
	}
	var errs []error
	for _, topic := range t.sourceTopics(src) {
		_, err := t.require(ctx, topic)
		if needsOperator(err) {
			return classify(err)
		}
		errs = append(errs, err)
	}
	if err := anySucceeded(errs); err != nil {
		return classify(err)
	}
	g := t.group(src)
	g.mu.Lock()
	g.topics = broker.Union(g.topics, t.sourceTopics(src))
	g.mu.Unlock()
	return classify(g.patterns.sync(ctx, t.interestOf(src)))
}

func (t *Transport) interestOf(src transport.Source) interest {
	own := interest{Patterns: src.Topics}
	for topic, route := range t.cfg.Routes {
		if broker.MatchAny(src.Topics, topic) {
			own.Routes = append(own.Routes, namedRoute{topic, route.Topic, route.Tag})
		}
	}
	return own
}
