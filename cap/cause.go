package cap

import (
	"context"

	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// WithCause records the handled message that this one results from, which links the two in
// the dashboard's flow. A handler's context does that by itself. Use it in a batch handler,
// with an element of subscribe.BatchFromContext, or after leaving the handler's context.
func WithCause(handled Info) PublishOption {
	return func(o *publishOptions) {
		if handled.Message == nil {
			o.fail("WithCause: the Info has no message")
			return
		}
		if id := ids.Short(handled.Message.ID); checkHeader(transport.HeaderCauseID, id) == nil {
			o.set(transport.HeaderCauseID, id)
			o.set(transport.HeaderCauseGroup, handled.Group)
		}
	}
}

// causeFrom returns the message that ctx handles. Its Message is nil outside a handler, and in
// a batch of several.
func causeFrom(ctx context.Context) Info {
	if info, ok := subscribe.InfoFromContext(ctx); ok {
		return info
	}
	if batch := subscribe.BatchFromContext(ctx); len(batch) == 1 {
		return batch[0]
	}
	return Info{}
}

// encodeWithCause is encodeHeaders with the headers of a cause. They replace those that a
// handler has copied from its own message, but no others. They are left out if the message
// would be refused with them, for example at a transport's limit.
func (b *Bus) encodeWithCause(m *Message, key string, cause Info) ([]byte, error) {
	given := m.Headers[transport.HeaderCauseID]
	if cause.Message == nil || given != "" && given != cause.Message.Headers[transport.HeaderCauseID] {
		return b.encodeHeaders(m, key)
	}
	if id := ids.Short(cause.Message.ID); checkHeader(transport.HeaderCauseID, id) == nil {
		m.Headers[transport.HeaderCauseID], m.Headers[transport.HeaderCauseGroup] = id, cause.Group
		if encoded, err := b.encodeHeaders(m, key); err == nil {
			return encoded, nil
		}
	}
	delete(m.Headers, transport.HeaderCauseID)
	delete(m.Headers, transport.HeaderCauseGroup)
	return b.encodeHeaders(m, key)
}
