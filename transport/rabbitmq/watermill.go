package rabbitmq

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport/internal/wmpublish"
)

// Publish implements Watermill's message.Publisher. It returns nil when the broker has
// confirmed all messages, and otherwise the joined errors with their message ids. The
// call stops waiting when the context of any message ends. The UUID and the given
// topic override the id and topic in the metadata.
func (t *Transport) Publish(topic string, messages ...*message.Message) error {
	return wmpublish.Send(t, topic, messages)
}
