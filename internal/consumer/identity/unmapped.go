package identity

import (
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/transport"
)

// maxMappedTopics bounds what Unmapped remembers, because producers choose the topics.
const maxMappedTopics = 1000

// Unmapped warns when a producer whose messages MapForeign has sorted moves to gocap. The hook does
// not get a bus's messages, so they reach another handler. A nil value does nothing.
type Unmapped struct {
	advice     *advice.Notes
	subscribed []string

	mu     sync.Mutex
	mapped map[string]bool // topics that the hook has replaced
	warned bool
}

// NewUnmapped returns an Unmapped for a bus with the given topics.
func NewUnmapped(notes *advice.Notes, subscribed []string) *Unmapped {
	return &Unmapped{advice: notes, subscribed: subscribed, mapped: map[string]bool{}}
}

// record takes the topic of a foreign message, and the one that the hook has returned.
func (u *Unmapped) record(from, to string) {
	if u == nil || to == "" || to == from {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.mapped) < maxMappedTopics {
		u.mapped[from] = true
	}
}

// check takes a message that is not foreign.
func (u *Unmapped) check(m *transport.Message) {
	if u == nil {
		return
	}
	suspect := u.namesOtherTopic(m)
	u.mu.Lock()
	warn := !u.warned && (suspect || u.mapped[m.Topic])
	u.warned = u.warned || warn
	u.mu.Unlock()
	if warn {
		u.advice.Warn("Options.MapForeign does not apply to messages from gocap or .NET CAP, so they may reach the wrong handler; "+
			"let their producer publish under the mapped topic (see docs/adopting.md)", slog.String("topic", m.Topic))
	}
}

// namesOtherTopic recognizes the usual mapping, by a header, when no foreign message arrives any more.
func (u *Unmapped) namesOtherTopic(m *transport.Message) bool {
	for name, value := range m.Headers {
		if value != m.Topic && !strings.HasPrefix(name, "cap-") && slices.Contains(u.subscribed, value) {
			return true
		}
	}
	return false
}
