package rabbitmq

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

var (
	errClosed = fmt.Errorf("rabbitmq: the transport is closed: %w", transport.ErrUnavailable)
	// errNotConfirmed: a quorum queue without a majority does not answer.
	errNotConfirmed = fmt.Errorf("rabbitmq: %w: the broker did not confirm within Config.ConfirmTimeout", transport.ErrBusy)
	errNacked       = fmt.Errorf("rabbitmq: %w: the broker nacked the message; a queue is full or cannot be reached now", transport.ErrBusy)
	// errNotInFlight is returned by a late Ack or Nack.
	errNotInFlight = errors.New("rabbitmq: the delivery was requeued because its receiver ended or lost its connection")
	errURL         = errors.New("the URL is not an AMQP address; see Validate")
	errNoAnswer    = errors.New("the broker did not respond in time")
)

func unavailable(err error) error {
	if errors.Is(err, transport.ErrUnavailable) {
		return err
	}
	return fmt.Errorf("rabbitmq: %w: %w", transport.ErrUnavailable, err)
}

// refused rejects a message permanently.
func refused(err error) error {
	return fmt.Errorf("rabbitmq: %w: %w: %w", transport.ErrRejected, transport.ErrPermanent, err)
}

// marshalFailed classifies an error of the user's Marshaler, which may depend on a
// service such as a schema registry.
func marshalFailed(err error) error {
	var network net.Error
	if errors.As(err, &network) || errors.Is(err, transport.ErrUnavailable) || errors.Is(err, transport.ErrBusy) {
		return fmt.Errorf("rabbitmq: %w: marshal: %w", transport.ErrBusy, err)
	}
	return refused(fmt.Errorf("marshal: %w", err))
}

// closedFor is the outcome of a message that was alone in its window when the broker
// closed the channel. Only a fault of the message itself counts as an attempt.
func closedFor(cause *amqp091.Error) error {
	switch cause.Code {
	case amqp091.NotFound: // the exchange was deleted again
		return fmt.Errorf("rabbitmq: %w: %w", transport.ErrUnroutable, cause)
	case amqp091.AccessRefused:
		// Not ErrUnavailable, because permissions can differ by topic. Not
		// ErrUnroutable, because a bus may be configured to discard those.
		return fmt.Errorf("rabbitmq: %w: publishing is not permitted; check the user's write and topic permissions: %w", transport.ErrBusy, cause)
	case amqp091.PreconditionFailed, amqp091.ContentTooLarge: // too large, or an invalid property
		return refused(fmt.Errorf("the broker closed the channel: %w", cause))
	}
	return unavailable(fmt.Errorf("the broker closed the channel: %w", cause))
}

// notDeclared is the outcome of a message whose route's exchange could not be declared. A bus may discard
// what is unroutable, and only a missing exchange proves that no queue is bound.
func notDeclared(err error) error {
	if hasCode(err, amqp091.NotFound) {
		return fmt.Errorf("rabbitmq: %w: %w", transport.ErrUnroutable, err)
	}
	return fmt.Errorf("rabbitmq: %w: %w", transport.ErrBusy, err)
}

func errReturned(r amqp091.Return) error {
	return fmt.Errorf("rabbitmq: exchange %q, routing key %q: %w (%d %s)",
		r.Exchange, r.RoutingKey, transport.ErrUnroutable, r.ReplyCode, r.ReplyText)
}

func errBlocked(reason string) error {
	return fmt.Errorf("rabbitmq: %w: the broker blocks publishing (%s); check its resource alarms", transport.ErrUnavailable, reason)
}

// closeCause is the reason that the broker gave, or nil.
func closeCause(err error) *amqp091.Error {
	var e *amqp091.Error
	if errors.As(err, &e) && e.Server {
		return e
	}
	return nil
}

// hasCode reports whether the broker refused a request with one of the codes.
func hasCode(err error, codes ...int) bool {
	cause := closeCause(err)
	return cause != nil && slices.Contains(codes, cause.Code)
}

// isDeprecated reports whether the broker refused a deprecated feature, such as a transient queue. Only the
// text tells that from the internal errors that pass, such as a timeout.
func isDeprecated(err error) bool {
	return hasCode(err, amqp091.InternalError) && strings.Contains(closeCause(err).Reason, "deprecated")
}
