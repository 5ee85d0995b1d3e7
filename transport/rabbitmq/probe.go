package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// AMQP cannot read the settings of a queue. But when RabbitMQ refuses a declaration, it names the first
// setting that differs, with the queue's value. Repeating the declaration with that value reveals the next.

// safeDeliveryLimit is the default of RabbitMQ 4, for which limitGuard leaves a margin.
const safeDeliveryLimit = 20

var (
	mismatchText = regexp.MustCompile(`(?s)inequivalent arg '([^']+)' for queue .* but current is (?:the value )?'(.*?)'(?: of type '(\w+)')?$`)

	errDropsOrdered = errors.New("the group would lose messages while it keeps their order; " +
		"move it to a queue without that setting, or give every subscription of the group subscribe.Unordered()")
)

// checkQueueKeepsOrdered refuses a queue that drops messages when the receiver of an ordered group changes.
func (t *Transport) checkQueueKeepsOrdered(ctx context.Context, co *conn, src transport.Source) error {
	if !src.Ordered && !src.MayOrder {
		return nil
	}
	name := t.cfg.queueName(src.Group)
	var found queueSettings
	if t.cfg.Queue != AsIs {
		found.deliveryLimit = fmt.Sprint(t.cfg.AMQP.Queue.Arguments[argDeliveryLimit])
	}
	if _, harmless := t.shared.probedQueues.Load(name); t.cfg.Queue == AsIs && !harmless {
		var err error
		if found, err = t.probeExisting(ctx, co, name); err != nil {
			return classify(errQueue(name, err))
		}
	}
	// A source that knows of auto-delete keeps its receiver at the first key; see Receive.
	if found.autoDelete && (src.Ordered || !t.cfg.AMQP.Queue.AutoDelete) {
		return fmt.Errorf("rabbitmq: queue %q has auto-delete, so a change of its receiver deletes it: %w", name, errDropsOrdered)
	}
	if found.hasLowLimit() {
		return fmt.Errorf("rabbitmq: queue %q has the x-delivery-limit %s, towards which every stop of a receiver counts: %w", name, found.deliveryLimit, errDropsOrdered)
	}
	return nil
}

// queueSettings are those that can drop ordered messages.
type queueSettings struct {
	autoDelete    bool
	deliveryLimit string // no number if there is none, or it is unknown
}

func (s queueSettings) hasLowLimit() bool {
	limit, err := strconv.Atoi(s.deliveryLimit)
	return err == nil && limit >= 0 && limit < safeDeliveryLimit
}

// probeExisting remembers a harmless queue, because the broker logs each refusal as an error.
func (t *Transport) probeExisting(ctx context.Context, co *conn, name string) (queueSettings, error) {
	if err := t.cfg.findQueue(ctx, co, name); hasCode(err, amqp091.NotFound) {
		return queueSettings{}, nil // the declaration reports that
	}
	found, err := probeQueue(ctx, co, name)
	if err == nil && !found.autoDelete && !found.hasLowLimit() {
		t.shared.probedQueues.Store(name, nil)
	}
	return found, err
}

// probeQueue changes nothing. It cannot see a policy, and learns nothing without the configure permission.
func probeQueue(ctx context.Context, co *conn, name string) (found queueSettings, _ error) {
	durable := true
	// No queue has this limit, and it is invalid for a new one. So a queue that has just been deleted is not created.
	args := amqp091.Table{argDeliveryLimit: "probe"}
	for asked := map[string]bool{}; ; {
		err := onChannel(ctx, co, func(ch *amqp091.Channel) error {
			const exclusive, noWait = false, false
			_, err := ch.QueueDeclare(name, durable, found.autoDelete, exclusive, noWait, args)
			return err
		})
		if !hasCode(err, amqp091.PreconditionFailed, amqp091.AccessRefused, amqp091.ResourceLocked, amqp091.NotFound) {
			return found, err
		}
		match := mismatchText.FindStringSubmatch(closeCause(err).Reason)
		if match == nil || asked[match[1]] {
			return found, nil
		}
		setting := match[1]
		value := match[2]
		asked[setting] = true
		switch setting {
		case "durable":
			durable = false
		case "auto_delete":
			found.autoDelete = true
		case argDeliveryLimit:
			found.deliveryLimit = value
			return found, nil
		default:
			args[setting] = argumentOf(value, match[3])
		}
	}
}

// argumentOf returns the argument that a refusal has quoted with its AMQP type.
func argumentOf(value, kind string) any {
	if kind == "bool" {
		return value == "true"
	}
	if number, err := strconv.ParseInt(value, 10, 64); err == nil && kind != "longstr" {
		return number
	}
	return value
}
