package rocketmq

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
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
		patterns: patternLog{transport: t, group: name, copies: map[string]patternCopy{}, sentUnread: map[string]interest{}},
	})
	return g.(*group)
}

// VerifySource implements transport.SourceVerifier. It refuses a name in Config.Groups that has no
// offset in a queue with messages, unless the transport has read that topic for the group before.
func (t *Transport) VerifySource(ctx context.Context, src transport.Source) error {
	return unlessSuspended(t.verifySource(ctx, src))
}

// unlessSuspended leaves it to Receive to report a suspended group, so that the bus starts and sends.
func unlessSuspended(err error) error {
	if remoting.Is(err, remoting.Suspended) {
		return nil
	}
	return err
}

func (t *Transport) verifySource(ctx context.Context, src transport.Source) error {
	if err := cmp.Or(t.usable(), broker.CheckSource(src), broker.CheckListed("Groups", t.cfg.Groups, src.Group)); err != nil {
		return err
	}
	if t.cfg.Groups[src.Group] == "" {
		return nil
	}
	g := t.group(src)
	unreadable := g.patterns.sync(ctx, interest{})
	if unlessSuspended(unreadable) != nil {
		return classify(unreadable)
	}
	for _, topic := range t.sourceTopics(src) {
		if g.patterns.known().reads(topic, t.topic) {
			continue
		}
		positions, err := t.positions(ctx, g.name, topic)
		if err != nil {
			return classify(err)
		}
		old := unread(slices.DeleteFunc(positions, func(p position) bool { return p.committed != remoting.NoOffset }))
		if old > 0 && unreadable != nil { // the group may have read the topic before
			return classify(unreadable)
		}
		if old > 0 {
			return fmt.Errorf("rocketmq: consumer group %q of Config.Groups has no offsets in queues of topic %s, so it would handle %d old messages; "+
				"correct the name, or give the group a position with mqadmin resetOffsetByTime", g.name, topic, old)
		}
	}
	return nil
}

// Declare implements transport.Declarer. It creates the transport's own topics if they are missing,
// and records the source's patterns. A new group starts at the oldest message.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	return unlessSuspended(t.declare(ctx, src))
}

func (t *Transport) declare(ctx context.Context, src transport.Source) error {
	if err := t.verifySource(ctx, src); err != nil {
		return err
	}
	declaredEarlier := t.sourceTopics(transport.Source{Topics: src.Declared})
	var errs []error
	for _, topic := range t.sourceTopics(src) {
		found, err := t.require(ctx, topic)
		if err == nil && found.created && slices.Contains(declaredEarlier, topic) {
			t.reportLostTopic(ctx, src, topic)
		}
		if needsOperator(err) {
			return classify(err)
		}
		errs = append(errs, err)
	}
	if err := anySucceeded(errs); err != nil {
		return classify(err)
	}
	if err := t.reportShorterQueues(ctx, src); err != nil {
		t.cfg.Logger.WarnContext(ctx, "cannot check whether RocketMQ has lost messages before this start", slog.String("group", src.Group), slog.Any("err", err))
	}
	g := t.group(src)
	g.mu.Lock()
	g.topics = broker.Union(g.topics, t.sourceTopics(src))
	g.mu.Unlock()
	return classify(g.patterns.announce(ctx, t.interestOf(src)))
}

// Unbind removes topics from a group, whose receivers then skip their messages. Starting a bus only
// adds topics, so call it after the last instance with such a subscription has stopped; a running one
// adds the topic again. The group is the full name ("billing.v1"), and each topic is the pattern of
// a subscription. An unknown topic is ignored, and an unknown group returns ErrNoGroup.
func (t *Transport) Unbind(ctx context.Context, group string, topics ...string) error {
	if err := t.usable(); err != nil {
		return err
	}
	patterns := &t.group(transport.Source{Group: group}).patterns
	if err := patterns.sync(ctx, interest{}); err != nil {
		return classify(err)
	}
	known := patterns.known()
	if known.size() == 0 {
		return fmt.Errorf("unbind group %q: %w", group, ErrNoGroup)
	}
	return classify(patterns.sync(ctx, known.removal(topics)))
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
