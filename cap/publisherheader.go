package cap

import (
	"cmp"
	"crypto/rand"
	"maps"
	"strings"

	"github.com/capbus/gocap/internal/engine/publisherid"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// A message with a key gets wire.HeaderPublisher when it is sent, because Publish may run before Start, and reads nothing.

// serviceName returns the name from which a new outbox derives its id. Services without a name must not share an id,
// because a message of one could then wait behind a message of the other that is retrying for it.
func (b *Bus) serviceName() string {
	return b.opts.GroupNamePrefix + "." + cmp.Or(b.opts.DefaultGroupName, rand.Text())
}

// namePublisher replaces any id that a handler has copied from its own message.
func (b *Bus) namePublisher(m *Message, id string) {
	delete(m.Headers, wire.HeaderPublisher)
	if m.Headers[transport.HeaderKey] == "" {
		return
	}
	m.Headers[wire.HeaderPublisher] = id
	if b.validator != nil && b.validator.Validate(m) != nil { // a row of another release or transport may have no room for it
		delete(m.Headers, wire.HeaderPublisher)
	}
}

// asSent returns a message with the size that it will have in the transport.
func asSent(m *Message) *Message {
	if m.Headers[transport.HeaderKey] == "" {
		return m
	}
	sent := *m
	sent.Headers = maps.Clone(m.Headers)
	sent.Headers[wire.HeaderPublisher] = strings.Repeat("A", publisherid.Length)
	return &sent
}
