package subscribe

import (
	"context"

	"github.com/capbus/gocap/internal/consumer/attempt"
)

// Reply is To for a handler that returns a reply. The reply goes to the topic that the
// message names (cap.WithReplyTo, header cap-callback-name), with the message's id as
// cap-corr-id and cap-corr-seq incremented. If the message names no topic, the reply
// is dropped. A nil result is encoded like any other. Use AnswerFromContext to
// redirect or suppress the reply. Middleware that skips the handler sends none.
//
// The reply is published in the inbox transaction, so it is sent once, and only if the
// message succeeds. Failing to encode or store it fails the attempt. With BrokerRetry
// it is published before the acknowledgement, with an id that stays the same across
// redeliveries.
//
// A message whose reply topic is invalid, or is not in Options.AllowedReplyTopics, is
// rejected before fn is called.
func Reply[T, R any](topic string, fn func(context.Context, T) (R, error), opts ...Option) Subscription {
	var handle func(context.Context, T) error
	if fn != nil {
		handle = func(ctx context.Context, v T) error {
			return attempt.RunReplying(ctx, fn, v)
		}
	}
	s := To(topic, handle, opts...)
	s.replies = true
	s.code = codeOf(fn, callSite())
	return s
}

// Answer holds the destination and headers of a reply. A Reply handler and its
// middleware may change it until they return. It is not safe for concurrent use.
type Answer struct {
	// Topic is the reply's topic, without Options.TopicNamePrefix. Empty means no reply.
	// Options.AllowedReplyTopics does not restrict a value set here.
	Topic string
	// ReplyTo, if set, requests a reply to the reply, like cap.WithReplyTo.
	ReplyTo string
	// Headers are added to the reply. One that cap.WithHeader refuses fails the attempt.
	Headers map[string]string
}

// AnswerFromContext returns the Answer of the handler that runs with ctx; false
// if it was not made with Reply.
func AnswerFromContext(ctx context.Context) (*Answer, bool) {
	target, ok := attempt.ReplyTargetFromContext(ctx)
	return (*Answer)(target), ok
}
