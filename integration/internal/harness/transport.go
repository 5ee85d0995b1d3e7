package harness

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// MemoryBus builds a bus with a storage of its own in memory, without starting it.
func MemoryBus(tb testing.TB, tr transport.Transport, subs ...subscribe.Subscription) *cap.Bus {
	tb.Helper()
	return NewBus(tb, memstore.New(memstore.Config{}), tr, WithSubscriptions(subs...))
}

// Listen starts a MemoryBus whose group "g" records the bodies of a topic.
func Listen(tb testing.TB, tr transport.Transport, topic string, opts ...subscribe.Option) (*cap.Bus, *Journal) {
	tb.Helper()
	seen := new(Journal)
	return Start(tb, MemoryBus(tb, tr, Subscribe(topic, seen.Handle, opts...))), seen
}

// Message returns a message whose body is the text as a JSON string.
func Message(topic, text string) *transport.Message {
	return &transport.Message{ID: cap.NewID(), Topic: topic, Headers: map[string]string{}, Body: []byte(`"` + text + `"`)}
}

// Mentions reports whether one of the texts contains part.
func Mentions(texts []string, part string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, part) })
}

// WantReason waits until Health is not OK, for a reason that contains part.
func WantReason(tb testing.TB, bus *cap.Bus, part string) {
	tb.Helper()
	testwait.Eventually(tb, "Health reports: "+part, func() bool { h := bus.Health(tb.Context()); return !h.OK && Mentions(h.Reasons, part) })
}

// Health returns the first report whose checks have all finished in time. Each has only a few
// seconds, which a busy machine can exceed. Any other problem is returned at once.
func Health(ctx context.Context, tb testing.TB, bus *cap.Bus) (h gocap.Health) {
	tb.Helper()
	testwait.Eventually(tb, "the checks of Health finish in time", func() bool {
		h = bus.Health(ctx)
		errs := []string{h.Storage, h.Transport, h.Waiting}
		return !Mentions(errs, context.DeadlineExceeded.Error()) && !Mentions(errs, "no reply in time")
	})
	return h
}

// WantNote waits until Health has a note that contains part.
func WantNote(tb testing.TB, bus *cap.Bus, part string) {
	tb.Helper()
	testwait.Eventually(tb, "Health notes: "+part, func() bool { return Mentions(bus.Health(tb.Context()).Notes, part) })
}
