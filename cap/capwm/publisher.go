package capwm

import (
	"context"
	"errors"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// HeaderUUID carries the original UUID of a message that was given a derived id.
// Watermill's own adapters use the same name.
const HeaderUUID = "_watermill_message_uuid"

// Option is a setting of a Publisher.
type Option func(*publisher)

// NoTx allows publishing without a transaction in the message's context. By default that
// returns cap.ErrNoTx, so that atomicity is never lost by accident.
func NoTx() Option { return func(p *publisher) { p.noTx = true } }

// NewPublisher returns a Watermill publisher that writes to the outbox, in the
// transaction of each message's context (cap.ContextWithTx, or a handler's inbox
// transaction). It is safe for concurrent use. Errors are those of Bus.Publish; roll
// back after one, because some messages may have been written. Close does nothing.
//
// The payload bypasses the codec. Metadata become headers, except those that the bus
// sets, such as cap-msg-id. The entries cap-key and cap-callback-name act like
// cap.WithKey and cap.WithReplyTo.
//
// The UUID is the message id, so repeating it returns cap.ErrDuplicate; an empty one is
// generated. If it is not a valid UUID, or the message is forwarded from a bus, the id
// is derived from UUID and topic, and HeaderUUID keeps the original. A forwarded id also
// depends on the group and subscription, so each can forward the same message.
func NewPublisher(bus *cap.Bus, opts ...Option) message.Publisher {
	p := &publisher{bus: bus}
	for _, opt := range opts {
		opt(p)
	}
	return p
}

type publisher struct {
	bus  *cap.Bus
	noTx bool
}

func (p *publisher) Close() error { return nil }

func (p *publisher) Publish(topic string, messages ...*message.Message) error {
	for _, wm := range messages {
		if wm == nil {
			return errors.New("capwm: publish " + topic + ": a message is nil")
		}
		if err := p.publish(wm.Context(), topic, wm); err != nil {
			return err
		}
	}
	return nil
}

func (p *publisher) publish(ctx context.Context, topic string, wm *message.Message) error {
	body := wire.Raw{Body: slices.Clone([]byte(wm.Payload)), Type: wm.Metadata[transport.HeaderType]}
	if body.Body == nil {
		body.Body = []byte{}
	}
	opts := options(ctx, topic, wm)
	err := p.bus.Publish(ctx, nil, topic, body, opts...)
	if p.noTx && errors.Is(err, cap.ErrNoTx) {
		return p.bus.Publish(ctx, cap.NoTx, topic, body, opts...)
	}
	return err
}

func options(ctx context.Context, topic string, wm *message.Message) []cap.PublishOption {
	var opts []cap.PublishOption
	for k, v := range wm.Metadata {
		switch k {
		case transport.HeaderID, transport.HeaderTopic, transport.HeaderType, transport.HeaderSentTime, transport.HeaderGroup, HeaderUUID:
		case transport.HeaderKey:
			if v != "" {
				opts = append(opts, cap.WithKey(v))
			}
		case transport.HeaderReplyTo:
			if v != "" {
				opts = append(opts, cap.WithReplyTo(v))
			}
		default:
			opts = append(opts, cap.WithHeader(k, v))
		}
	}
	if wm.UUID == "" {
		return opts
	}
	from := []string{topic, wm.UUID}
	if wm.Metadata[transport.HeaderID] != "" {
		if info, ok := cap.InfoFromContext(ctx); ok {
			from = append(from, info.Group, info.Subscriber)
		}
	} else if _, err := storage.ParseID(wm.UUID); err == nil {
		return append(opts, cap.WithID(wm.UUID))
	}
	id := storage.ID(ids.Derived(from...))
	return append(opts, cap.WithID(id.String()), cap.WithHeader(HeaderUUID, wm.UUID))
}
