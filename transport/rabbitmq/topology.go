package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// onChannel runs requests on a channel of their own, because the broker closes a
// channel when it refuses one.
func onChannel(ctx context.Context, c *conn, f func(ch *amqp091.Channel) error) error {
	return c.do(ctx, func() error {
		ch, err := c.Channel()
		if err != nil {
			return err
		}
		err = f(ch)
		closeErr := ch.Close()
		if err == nil {
			err = closeErr
		}
		return err
	}, nil)
}

// declareExchange makes an exchange; nothing for the default one.
func (c Config) declareExchange(ctx context.Context, co *conn, name string) error {
	if name == "" {
		return nil
	}
	return onChannel(ctx, co, func(ch *amqp091.Channel) error { return c.exchangeOn(ch, name) })
}

func (c Config) exchangeOn(ch *amqp091.Channel, name string) error {
	if kind, routed := c.routeExchange(name); routed && name != "" && (kind != "" || name != c.exchangeLabel()) {
		return routeExchangeOn(ch, name, kind)
	}
	e := c.AMQP.Exchange
	var err error
	switch {
	case name == "":
	case c.ExchangeAsIs:
		err = ch.ExchangeDeclarePassive(name, e.Type, e.Durable, e.AutoDeleted, e.Internal, false, e.Arguments)
	default:
		err = c.AMQP.TopologyBuilder.ExchangeDeclare(ch, name, c.AMQP)
	}
	if cause := closeCause(err); cause != nil && cause.Code == amqp091.PreconditionFailed {
		return fmt.Errorf("exchange %q exists with different settings; match them in Config.AMQP.Exchange, choose another Config.Exchange, give its topics Config.Routes, or set Config.ExchangeAsIs: %w", name, err)
	} else if cause != nil && cause.Code == amqp091.AccessRefused && !c.ExchangeAsIs {
		return fmt.Errorf("exchange %q: the user may not declare it; if it exists, set Config.ExchangeAsIs; for a topic on another exchange, set Config.Routes: %w", name, err)
	} else if err != nil {
		return fmt.Errorf("exchange %q: %w", name, err)
	}
	return nil
}

// queueName is the queue of a group.
func (c Config) queueName(group string) string {
	if name := c.Queues[group]; name != "" {
		return name
	}
	return c.AMQP.Queue.GenerateName(group)
}

// leavesToBuilder reports whether a custom TopologyBuilder declares and binds for a topic.
func (c Config) leavesToBuilder(topic string) bool {
	_, ours := c.AMQP.TopologyBuilder.(*wmamqp.DefaultTopologyBuilder)
	_, routed := c.Routes[topic]
	return !ours && !routed && c.Queue != AsIs
}

// declareExchanges comes before the queues, so that a refusal leaves none behind.
func (c Config) declareExchanges(ctx context.Context, co *conn, patterns []string) error {
	declared := map[string]bool{}
	for _, topic := range c.withRouted(patterns) {
		if name := c.binding(topic).Exchange; !declared[name] && !c.leavesToBuilder(topic) {
			err := c.declareExchange(ctx, co, name)
			if kind, _ := c.routeExchange(name); kind == "" && c.binding(topic).NoBind && hasCode(err, amqp091.AccessRefused) {
				continue // since RabbitMQ 4.2.7, even a passive declaration needs a permission, but consuming does not
			}
			mayCome := hasCode(err, amqp091.NotFound) && !errors.Is(err, errRouteExchange) // with ExchangeAsIs; binding reports it
			if err != nil && !mayCome {
				return classify(err)
			}
			declared[name] = true
		}
	}
	return nil
}

// bindTogether is how many topics are bound by one request, as conn.do bounds it: a
// group may have hundreds, and a cluster that has lost a node take long for each.
const bindTogether = 10

// declareGroup creates or opens the queues of a group and adds its bindings.
func (t *Transport) declareGroup(ctx context.Context, co *conn, src transport.Source) (*groupQueues, error) {
	c := t.cfg
	if err := c.declareExchanges(ctx, co, src.Topics); err != nil {
		return nil, err
	}
	queues, err := t.declareQueues(ctx, co, src)
	if err != nil {
		return nil, classify(err)
	}
	c.warnAbout(ctx, src, queues)
	return queues, c.bind(ctx, co, queues.main, src.Topics)
}

func (c Config) bind(ctx context.Context, co *conn, queue queueSpec, all []string) error {
	for topics := range slices.Chunk(c.withRouted(all), bindTogether) {
		if err := onChannel(ctx, co, func(ch *amqp091.Channel) error { return c.bindOn(ch, queue, topics) }); err != nil {
			return classify(err)
		}
	}
	return nil
}

// classify separates errors that need an operator from transient ones. A failed login is
// transient, because users and virtual hosts may be created after the service starts.
func classify(err error) error {
	if err == nil {
		return nil
	}
	if hasCode(err, amqp091.PreconditionFailed, amqp091.AccessRefused, amqp091.NotAllowed) || errors.Is(err, errNoQueue) || errors.Is(err, errNotSharable) || errors.Is(err, ErrNoGroup) ||
		errors.Is(err, errRouteExchange) || errors.Is(err, errSharedBinding) || errors.Is(err, errNoElection) || isDeprecated(err) {
		return fmt.Errorf("rabbitmq: %w", err)
	}
	if errors.Is(err, transport.ErrUnavailable) {
		return err
	}
	return unavailable(err)
}

// ErrNoGroup is returned by Unbind for a group that has no queue.
var ErrNoGroup = errors.New("no such group; use the full name including the version, such as coupon.v1")

// bindOn adds bindings. What others of the group have bound stays: an instance
// cannot know what they subscribe to.
func (c Config) bindOn(ch *amqp091.Channel, q queueSpec, topics []string) error {
	queue, declared := q.name, ""
	for _, topic := range topics {
		from := c.binding(topic)
		exchange, key := from.Exchange, from.Key
		if c.leavesToBuilder(topic) {
			params := wmamqp.BuildTopologyParams{Topic: topic, QueueName: queue, ExchangeName: exchange, RoutingKey: key}
			whole := c.AMQP
			whole.Queue.Arguments = maps.Clone(q.args)
			if err := c.AMQP.TopologyBuilder.BuildTopology(ch, params, whole, c.watermillLogger()); err != nil {
				return errQueue(queue, err)
			}
			continue
		}
		if exchange == "" || from.NoBind {
			continue // every queue is bound to the default exchange by its name
		}
		if exchange != declared {
			if err := c.exchangeOn(ch, exchange); err != nil {
				return err
			}
			declared = exchange
		}
		if err := ch.QueueBind(queue, key, exchange, false, c.AMQP.QueueBind.Arguments); err != nil {
			if hasCode(err, amqp091.AccessRefused) {
				err = fmt.Errorf("the user may not bind; if the binding exists, set NoBind in Config.Routes: %w", err)
			}
			return fmt.Errorf("bind queue %q to exchange %q by %q: %w", queue, exchange, key, err)
		}
	}
	return nil
}

// Unbind removes topics from a group. Starting a bus only adds bindings, so messages
// of a removed subscription keep arriving, and the receivers drop them. The group is
// the full name, including the version ("coupon.v1"), and topics are the subscribed
// patterns. A topic that is not bound is ignored. A group without a queue causes
// ErrNoGroup. If the version contains a dot, call Unbind on the result of ForVersion.
func (t *Transport) Unbind(ctx context.Context, group string, topics ...string) error {
	src := transport.Source{Group: group, Topics: topics}
	parts := t.split(src)
	// The bus has bound the queue to the exchange of its version, which t may not know.
	if dot := strings.LastIndex(group, "."); dot >= 0 && !t.hasVersion {
		parts = append(parts, t.ForVersion(group[dot+1:]).(*Transport).split(src)...)
	}
	for _, p := range parts {
		if err := p.unbind(ctx, group, p.cfg.withRouted(p.src.Topics)); err != nil {
			return err
		}
	}
	return nil
}

func (t *Transport) unbind(ctx context.Context, group string, topics []string) error {
	c := t.cfg
	co, err := t.shared.consume.get(ctx)
	if err != nil {
		return err
	}
	return classify(onChannel(ctx, co, func(ch *amqp091.Channel) error {
		queue := c.queueName(group)
		_, err := ch.QueueDeclarePassive(queue, c.AMQP.Queue.Durable, c.AMQP.Queue.AutoDelete, c.AMQP.Queue.Exclusive, false, nil)
		if cause := closeCause(err); cause != nil && cause.Code == amqp091.NotFound { // to unbind it would be no error
			return fmt.Errorf("unbind queue %q: %w", queue, ErrNoGroup)
		} else if err != nil {
			return errQueue(queue, err)
		}
		for _, topic := range topics {
			from := c.binding(topic)
			if other := c.sharesBinding(topic, topics); other != "" {
				return fmt.Errorf("unbind topic %q: topic %q %w", topic, other, errSharedBinding)
			}
			if err := ch.QueueUnbind(queue, from.Key, from.Exchange, c.AMQP.QueueBind.Arguments); err != nil {
				return fmt.Errorf("unbind queue %q from exchange %q by %q: %w", queue, from.Exchange, topic, err)
			}
		}
		return nil
	}))
}

// retryTTL is a wait as the broker takes it: whole milliseconds.
func retryTTL(wait time.Duration) int64 { return max(1, wait.Milliseconds()) }
