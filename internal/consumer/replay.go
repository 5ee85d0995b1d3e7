package consumer

import (
	"maps"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

// excludedFrom reports whether a message was replayed for another group.
func (g *group) excludedFrom(m *transport.Message) bool {
	return wire.ExcludesGroup(m.ID, m.Headers, g.name)
}

// unrestricted returns a message without the group of its replay, so that no handler passes that on.
func unrestricted(m *transport.Message) *transport.Message {
	if _, ok := m.Headers[wire.HeaderReplayFor]; !ok {
		return m
	}
	plain := *m
	plain.Headers = maps.Clone(m.Headers)
	delete(plain.Headers, wire.HeaderReplayFor)
	return &plain
}
