package rabbitmq

import (
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/transport"
)

// Headers under which a handler gets the AMQP properties of a message. A header of the sender
// with the same name has precedence.
const (
	// HeaderContentType also sets the property of a published message.
	HeaderContentType     = "content-type"
	HeaderContentEncoding = "content-encoding"
	HeaderType            = "amqp-type"
	HeaderCorrelationID   = "amqp-correlation-id"
	HeaderReplyTo         = "amqp-reply-to"
)

func showProperties(h map[string]string, d *amqp091.Delivery) {
	setMissing(h, HeaderContentType, validText(d.ContentType))
	setMissing(h, HeaderContentEncoding, validText(d.ContentEncoding))
	setMissing(h, HeaderType, validText(d.Type))
	setMissing(h, HeaderCorrelationID, validText(d.CorrelationId))
	setMissing(h, HeaderReplyTo, validText(d.ReplyTo))
}

// setContentType leaves the other properties unset: a handler may pass on the headers that it got,
// and a receiver would then decompress a plain body, or reply to a stranger.
func setContentType(pub *amqp091.Publishing, h map[string]string) {
	if given := h[HeaderContentType]; pub.ContentType == "" && len(given) <= transport.MaxTopicBytes {
		pub.ContentType = given
	}
}
