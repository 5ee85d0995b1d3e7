package captest

import (
	"context"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/operator"
)

// RequireReply calls Drain, and returns what cap.WaitReply returns for a request without a tenant. If there is
// no reply, it fails the test without waiting, and lists the received messages that have failed.
func RequireReply[R any](tb testing.TB, bus *cap.Bus, topic, requestID string) R {
	tb.Helper()
	Drain(tb, bus)
	full := consumer.WithPrefix(bus.Options().TopicNamePrefix, topic)
	arrived := func(box operator.Box) bool {
		return len(list(tb, bus, operator.Filter{Box: box, Topic: full, CorrelationID: requestID}, false)) > 0
	}
	if !arrived(operator.Received) && !arrived(operator.Published) {
		RequireHandled(tb, bus)
		tb.Fatalf("captest: request %s has no reply on %q; it needs WithID, WithReplyTo and a subscribe.Reply handler", requestID, topic)
	}
	reply, err := cap.WaitReply[R](context.WithoutCancel(tb.Context()), bus, topic, requestID)
	if err != nil {
		tb.Fatalf("captest: %v", err)
	}
	return reply
}
