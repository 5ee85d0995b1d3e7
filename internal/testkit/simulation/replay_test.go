package simulation

import (
	"context"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// replayTag repeats the group of a replay in a header that consumers do not remove.
const replayTag = "simulated-replay-for"

func drawGroupReplay(d dice, sc *scenario) (string, action) {
	group := oneOf(d, sc.subscriptions...).group
	return "replay every fifth sent message for group " + group, func(ctx context.Context, w *world) {
		for _, m := range filter(w.messages, func(m *message) bool { return m.number%5 == 0 && !m.startsSaga() }) {
			_, err := w.operator.Replay(ctx, operator.Filter{Box: operator.Published, MessageID: m.id()}, operator.Bulk{ConfirmReplay: true, ForGroup: group})
			w.expectNoError("replay", err)
		}
	}
}

// recordReplay tags a message that is sent again for one group, and reports whether it is one.
func (pub *publication) recordReplay(m *transport.Message) bool {
	_, group, ok := strings.Cut(m.Headers[wire.HeaderReplayFor], " ")
	if ok {
		m.Headers[replayTag], pub.replayedFor = group, append(pub.replayedFor, group)
	}
	return ok
}

// sentAgain reports whether the group of d may have got its message more than once.
func (w *world) sentAgain(d *delivery) bool {
	pub := w.publications[d.msg.number]
	return len(pub.sends) > 1 || slices.Contains(pub.replayedFor, d.sub.group)
}

// checkReplayArrival verifies that a replay reaches no other inbox, where only a row that has not
// expired would stop it.
func (w *world) checkReplayArrival(r *storage.Record) {
	if headers, _ := wire.DecodeHeaders(r.Headers); headers[replayTag] != "" && headers[replayTag] != r.Group {
		w.violate(repeatedEffect, "group %s stores message %s, which was replayed for %s", r.Group, r.MessageID, headers[replayTag])
	}
}
