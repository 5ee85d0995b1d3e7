package rabbitmq

import (
	"encoding/hex"
	"strings"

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
	setMissing(h, HeaderContentType, propertyText(d.ContentType))
	setMissing(h, HeaderContentEncoding, propertyText(d.ContentEncoding))
	setMissing(h, HeaderType, propertyText(d.Type))
	setMissing(h, HeaderCorrelationID, propertyText(d.CorrelationId))
	setMissing(h, HeaderReplyTo, propertyText(d.ReplyTo))
}

// propertyText is a valid header to publish, because a handler may pass on those that it got.
func propertyText(s string) string {
	if strings.Contains(s, "\x00") {
		return "hex:" + hex.EncodeToString([]byte(s))
	}
	return validText(s)
}

// setContentType leaves the other properties unset: a handler may pass on the headers that it got,
// and a receiver would then decompress a plain body, or reply to a stranger.
func setContentType(pub *amqp091.Publishing, h map[string]string) {
	if given := h[HeaderContentType]; pub.ContentType == "" && len(given) <= transport.MaxTopicBytes {
		pub.ContentType = given
	}
}
