package capwm

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

type messageKey struct{}

// errNoContext: without it the handler would run outside of the inbox transaction,
// and no stop would reach it.
var errNoContext = errors.New("capwm: the middleware passed on a message without its context; after Copy, use SetContext")

// Middleware adapts Watermill middleware for use on a subscription:
//
//	subscribe.With(capwm.Middleware(middleware.Recoverer))
//
// The handler gets the metadata, payload and context that the middleware passes on. An
// error is a failed attempt. These things differ from Watermill's Router:
//
//   - Ack, Nack and InstantAck have no effect.
//   - After Copy, call SetContext, or the attempt fails: the context holds the inbox
//     transaction.
//   - Returning messages is an error. Publish them in the handler with cap.Publish.
//   - All calls made by Retry count as one attempt. Give it a ShouldRetry that excludes
//     control errors such as subscribe.Reject.
//   - PoisonQueue and IgnoreErrors turn an error into a success, which commits what the
//     failed handler wrote in the inbox transaction. PoisonQueue on NewPublisher
//     publishes in that transaction, with empty topic, handler and subscriber names.
//   - Deduplicator marks a message before the handler runs, so it drops retries. The
//     inbox makes it unnecessary.
func Middleware(m message.HandlerMiddleware) subscribe.Middleware {
	return func(next subscribe.Handler) subscribe.Handler {
		handle := m(func(wm *message.Message) ([]*message.Message, error) {
			was, ok := wm.Context().Value(messageKey{}).(*transport.Message)
			if !ok {
				return nil, errNoContext
			}
			return nil, next.Handle(wm.Context(), incoming(wm, was.Topic))
		})
		return subscribe.HandlerFunc(func(ctx context.Context, m *transport.Message) error {
			made, err := handle(outgoing(ctx, m))
			if err == nil && len(made) > 0 {
				return fmt.Errorf("capwm: the middleware returned %d messages, which have no topic; publish them in the handler", len(made))
			}
			return err
		})
	}
}

// outgoing makes a Watermill message, which remembers the one that it was made of.
func outgoing(ctx context.Context, m *transport.Message) *message.Message {
	wm := message.NewMessage(m.ID, slices.Clone(m.Body))
	wm.Metadata = make(message.Metadata, len(m.Headers))
	maps.Copy(wm.Metadata, m.Headers)
	wm.SetContext(context.WithValue(ctx, messageKey{}, m))
	return wm
}

// incoming makes a message of what a middleware lets through.
func incoming(wm *message.Message, topic string) *transport.Message {
	m := &transport.Message{
		ID: wm.UUID, Topic: topic,
		Headers: make(map[string]string, len(wm.Metadata)), Body: slices.Clone([]byte(wm.Payload)),
	}
	maps.Copy(m.Headers, wm.Metadata)
	return m
}
