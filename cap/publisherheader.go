package cap

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/capbus/gocap/internal/engine/publisherid"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// A message with a key gets wire.HeaderPublisher when it is sent, because Publish may run before Start, and reads nothing.

// serviceName returns the name from which a new outbox derives its id.
func (b *Bus) serviceName() string {
	program, _ := os.Executable() // without it, such services only share the order of their keys
	return b.opts.GroupNamePrefix + "." + cmp.Or(b.opts.DefaultGroupName, filepath.Base(program))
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
