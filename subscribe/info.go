package subscribe

import (
	"context"

	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/transport"
)

// Info describes the message that a handler is processing. With OrderedWith or Sequential, Subscriber is
// still the name of the handler, whereas the inbox has that of the order.
type Info struct {
	Message           *transport.Message
	Group, Subscriber string
	Attempt           int // the number of failed attempts plus one
	// MaxAttempts is the limit of attempts: that of FailedRetryCount or BrokerRetry, or 1 for Broadcast. If Attempt has
	// reached it, an error fails the message permanently, unless the attempt does not count, as under an open CircuitBreaker.
	MaxAttempts int
}

// InfoFromContext returns the Info of the handler that runs with ctx; false
// outside a handler, and in a batch handler, which has BatchFromContext.
func InfoFromContext(ctx context.Context) (Info, bool) {
	info, ok := attempt.InfoFromContext(ctx)
	return Info(info), ok
}
