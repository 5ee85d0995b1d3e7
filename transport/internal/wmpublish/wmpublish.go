// Package wmpublish lets a transport implement Watermill's message.Publisher.
package wmpublish

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
)

// Send sends the messages, and returns the joined errors with their ids. It stops waiting when the context of any
// message ends. The UUID and the topic replace those in the metadata, which a forwarded message has.
func Send(t transport.Transport, topic string, messages []*message.Message) error {
	if len(messages) == 0 {
		return nil
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(messages[0].Context()))
	defer cancel(nil)
	msgs := make([]*transport.Message, len(messages))
	for i, m := range messages {
		mctx := m.Context()
		if mctx.Err() != nil { // AfterFunc would take a moment
			cancel(context.Cause(mctx))
		}
		defer context.AfterFunc(mctx, func() { cancel(context.Cause(mctx)) })()
		h := make(map[string]string, len(m.Metadata)+2)
		maps.Copy(h, m.Metadata)
		h[transport.HeaderTopic] = topic
		if m.UUID != "" {
			h[transport.HeaderID] = m.UUID
		}
		msgs[i] = &transport.Message{ID: m.UUID, Topic: topic, Headers: h, Body: m.Payload}
	}
	var errs []error
	for i, err := range t.Send(ctx, msgs) {
		if err != nil {
			errs = append(errs, fmt.Errorf("message %s: %w", messages[i].UUID, err))
		}
	}
	return errors.Join(errs...)
}
