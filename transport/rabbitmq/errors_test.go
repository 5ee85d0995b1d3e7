package rabbitmq

import (
	"context"
	"errors"
	"net"
	"testing"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

func TestInfrastructureErrorsCostNoAttempt(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ got, want error }{
		{closedFor(&amqp091.Error{Code: amqp091.ResourceLocked}), transport.ErrUnavailable},
		{closedFor(&amqp091.Error{Code: amqp091.InternalError}), transport.ErrUnavailable},
		{marshalFailed(&net.DNSError{}), transport.ErrBusy},
		{marshalFailed(context.DeadlineExceeded), transport.ErrBusy},
		{marshalFailed(transport.ErrUnavailable), transport.ErrUnavailable},
	} {
		if !errors.Is(c.got, c.want) || errors.Is(c.got, transport.ErrRejected) {
			t.Errorf("got %v, want %v", c.got, c.want)
		}
	}
}

func TestOnlyADeprecationIsAPermanentInternalError(t *testing.T) {
	t.Parallel()
	for reason, transient := range map[string]bool{
		"INTERNAL_ERROR - Feature `transient_nonexcl_queues` is deprecated.": false,
		"INTERNAL_ERROR - Could not add binding due to timeout":              true,
	} {
		err := classify(errQueue("q", &amqp091.Error{Code: amqp091.InternalError, Reason: reason, Server: true}))
		if errors.Is(err, transport.ErrUnavailable) != transient {
			t.Errorf("got %v", err)
		}
	}
}
