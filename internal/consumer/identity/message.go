package identity

import (
	"bytes"
	"fmt"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// Message is the mapping from a row of the inbox to what a handler gets. The body
// is a copy: middleware may change it in place, and the row is for later attempts
// and, as it came, for other subscriptions.
func Message(rec *storage.Record) *transport.Message {
	m, _ := DecodeMessage(rec) // the attempt reports damaged headers
	return m
}

// DecodeMessage returns the message that a row stores. If the stored headers are damaged, it returns the message without
// them, and an error.
func DecodeMessage(rec *storage.Record) (*transport.Message, error) {
	h, err := wire.DecodeHeaders(rec.Headers)
	if err != nil {
		h = map[string]string{}
		err = fmt.Errorf("stored headers cannot be read: %w", err)
	}
	delete(h, wire.HeaderForPeer)
	return &transport.Message{ID: rec.MessageID, Topic: rec.Topic, Headers: h, Body: bytes.Clone(rec.Body)}, err
}
