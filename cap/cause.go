package cap

import (
	"context"

	"github.com/capbus/gocap/internal/message/ids"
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
		o.handled = handled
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

// encodeWithCause encodes the headers of a message, after adding those that name the message which has caused it. They
// replace those that a handler has copied from its own message, but no others. Wherever they come from, they are left out if
// the message would be refused with them, for example at a transport's limit.
func (b *Bus) encodeWithCause(m *Message, key string, cause Info) ([]byte, error) {
	if given := m.Headers[transport.HeaderCauseID]; cause.Message != nil && (given == "" || given == cause.Message.Headers[transport.HeaderCauseID]) {
		setCause(m.Headers, cause)
	}
	encoded, err := b.encodeHeaders(m, key)
	if err != nil && countCauseHeaders(m.Headers) > 0 {
		deleteCause(m.Headers)
		encoded, err = b.encodeHeaders(m, key)
	}
	if err != nil && m.Headers[transport.HeaderScheduleZone] != "" { // the same holds for this header
		delete(m.Headers, transport.HeaderScheduleZone)
		return b.encodeHeaders(m, key)
	}
	return encoded, err
}

// setCause leaves no cause if the id of another framework's message is not valid in a header.
func setCause(headers map[string]string, cause Info) {
	if id := ids.Short(cause.Message.ID); checkHeader(transport.HeaderCauseID, id) == nil {
		headers[transport.HeaderCauseID] = id
		headers[transport.HeaderCauseGroup] = cause.Group
	} else {
		deleteCause(headers)
	}
}

func deleteCause(headers map[string]string) {
	delete(headers, transport.HeaderCauseID)
	delete(headers, transport.HeaderCauseGroup)
}

func countCauseHeaders(headers map[string]string) (n int) {
	for _, name := range [...]string{transport.HeaderCauseID, transport.HeaderCauseGroup} {
		if _, ok := headers[name]; ok {
			n++
		}
	}
	return n
}
