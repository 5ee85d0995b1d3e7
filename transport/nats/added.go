package nats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A consumer has one position for all its subjects, so it has gone past the stored messages of a topic that is
// added later. The group then begins a new pass: it replaces its consumer with one that starts at the first of
// those messages, and skips what it has acknowledged before. If there are none, the consumer stays, so that running
// receivers keep their messages. It can still go past one until its filters have changed, so the group looks again then.

// pass is one reading of the stream by a group.
type pass struct {
	Number int `json:"number,omitempty"`
	// Acked is, for each pattern of an earlier pass, a sequence up to which its messages are acknowledged.
	Acked map[string]uint64 `json:"acked,omitempty"`
	// Until is the time of the stream's last message, in Unix nanoseconds. A later message with
	// such a sequence belongs to a stream that was created again.
	Until int64 `json:"until,omitempty"`
}

func passOf(cfg jetstream.ConsumerConfig) (p pass) {
	_ = json.Unmarshal([]byte(cfg.Metadata[metadataPass]), &p) // the first pass has none
	return p
}

// metadata returns what a consumer records of its pass. The size of metadata is limited, so it has the
// patterns only if a full server has kept them out of the saved state.
func (p pass) metadata(saved pass) map[string]string {
	if p.Number == 0 {
		return nil
	}
	if p.Number == saved.Number {
		return map[string]string{metadataPass: `{"number":` + strconv.Itoa(p.Number) + `}`}
	}
	encoded, _ := json.Marshal(p) // it has only strings and numbers
	return map[string]string{metadataPass: string(encoded)}
}

// handled reports whether an earlier pass has acknowledged a message.
func (p pass) handled(msg *natsgo.Msg, topicOf func(subject string) string) bool {
	if len(p.Acked) == 0 {
		return false
	}
	meta, err := msg.Metadata()
	if err != nil || meta.Timestamp.UnixNano() > p.Until {
		return false
	}
	topic := topicOf(msg.Subject)
	for pattern, acked := range p.Acked {
		if meta.Sequence.Stream <= acked && transport.Match(pattern, topic) {
			return true
		}
	}
	return false
}

// follow adds what the group's consumer knows to the state. It reports false, and takes no position,
// if the consumer belongs to an earlier pass.
func (s *groupState) follow(c *jetstream.ConsumerInfo) (current bool) {
	s.Patterns = broker.Union(s.Patterns, unsavedPatterns(c.Config))
	its := passOf(c.Config)
	if its.Number < s.Pass.Number {
		return false
	}
	if its.Number > s.Pass.Number { // a full server has not saved it
		s.Pass = its
		s.Added = nil // that pass has gone back for them
		s.Acked = max(c.Config.OptStartSeq, 1) - 1
	}
	s.Acked = max(s.Acked, ackedThrough(c))
	return true
}

// markHandled makes later passes skip the acknowledged messages of a state's patterns, except those that were just
// added. The stream must have been read after the state's position.
func (p *pass) markHandled(s *groupState, stream *jetstream.StreamInfo) {
	acked := map[string]uint64{}
	maps.Copy(acked, p.Acked)
	for _, pattern := range s.Patterns {
		if !slices.Contains(s.Added, pattern) {
			acked[pattern] = max(acked[pattern], s.Acked)
		}
	}
	p.Acked = acked
	p.Until = max(0, stream.State.LastTime.UnixNano())
}

// markUnknownUnbound covers a state whose Unbind has not recorded its patterns, as in 0.13.0. Any stored message
// may then have been handled, too long ago for an inbox to know it.
func (s *groupState) markUnknownUnbound(log jetstream.StreamState) {
	if s.Unbound != "" && len(s.Pass.Acked) == 0 {
		s.Pass.Acked = map[string]uint64{"#": s.Acked}
		s.Pass.Until = max(0, log.LastTime.UnixNano())
	}
}

// addPatterns adds patterns to a state that is up to date, and begins a new pass if the group has missed messages
// of them. consumer is nil if the current pass has none. On a stream of others, the old messages of a topic may
// have been handled elsewhere, so the group keeps its position.
func (g *group) addPatterns(ctx context.Context, state *groupState, consumer *jetstream.ConsumerInfo, patterns []string) error {
	fresh := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		_, known := slices.BinarySearch(state.Patterns, pattern)
		return known
	})
	if len(state.Patterns) > 0 && g.goesBack() {
		state.Added = broker.Union(state.Added, fresh)
	}
	state.Patterns = broker.Union(state.Patterns, fresh)
	if len(state.Added) == 0 {
		return nil
	}
	stream, err := g.ensureStream(ctx, g.js)
	if err != nil {
		return err
	}
	log := stream.CachedInfo().State
	start, err := g.sequenceBeforeFirst(ctx, log, state.Added)
	if err != nil {
		return err
	}
	// Until the patterns are saved and the consumer has their filters, it may go past any message.
	reads := len(fresh) == 0 && consumer != nil && len(uncovered(filtersOf(consumer), g.filters(state.Added...))) == 0
	// Its reported position proves nothing, because that leaves out what an idle pull has passed.
	missed := start < log.LastSeq
	if missed && len(fresh) > 0 {
		if err := g.checkReplaceable(consumer); err != nil {
			return err
		}
	}
	if missed {
		state.Pass.markHandled(state, stream.CachedInfo())
		state.Pass.Number++
		state.Acked = min(state.Acked, start)
		state.Checked = min(state.Checked, start)
	}
	if missed || reads {
		state.Added = nil
	}
	return nil
}

// recheckOmitted follows a write of the consumer's filters. That may have removed those of a pattern which another
// instance has added meanwhile, so the group looks again for missed messages of such patterns.
func (g *group) recheckOmitted(ctx context.Context, written []string) error {
	if !g.goesBack() {
		return nil
	}
	err := update(ctx, g.bucket, keyGroup+g.durable, func(state *groupState) error {
		omitted := slices.DeleteFunc(slices.Clone(state.Patterns), func(pattern string) bool { return slices.Contains(written, pattern) })
		if len(omitted) == 0 {
			return errAlreadySaved
		}
		state.Added = broker.Union(state.Added, omitted)
		return nil
	})
	if isFull(err) || errors.Is(err, errAlreadySaved) {
		return nil
	}
	if err != nil {
		return err
	}
	return g.checkpoint(ctx)
}

// noteUnread makes the group look for missed messages of the patterns that its consumer has no filter for.
// The instance whose late update has removed such a filter may have stopped before recheckOmitted.
// The previous checkpoint has made the same check, so nothing is missed up to its position.
func (g *group) noteUnread(state, previous *groupState, consumer *jetstream.ConsumerInfo, stream *jetstream.StreamInfo) {
	filters := filtersOf(consumer)
	if !g.goesBack() || slices.Equal(filters, limitFilters(g.filters(state.Patterns...))) {
		return
	}
	unread := slices.DeleteFunc(slices.Clone(state.Patterns), func(pattern string) bool { return len(uncovered(filters, g.filters(pattern))) == 0 })
	if len(unread) > 0 {
		state.Pass.markHandled(previous, stream)
		state.Added = broker.Union(state.Added, unread)
	}
}

// goesBack reports whether this package has created the stream.
func (g *group) goesBack() bool { return g.streamConfig.Load().Metadata[metadataID] != "" }

// checkReplaceable refuses to replace a consumer that is in use on the servers 2.10.17 to 2.10.25. There, a late
// acknowledgement for the old consumer moves the new one past all earlier messages.
func (g *group) checkReplaceable(consumer *jetstream.ConsumerInfo) error {
	version := g.js.Conn().ConnectedServerVersion()
	var patch int
	_, _ = fmt.Sscanf(version, "2.10.%d", &patch) // it stays 0 in other series
	if patch < 17 || patch > 25 || consumer == nil || consumer.NumAckPending == 0 && consumer.NumWaiting == 0 {
		return nil
	}
	return setupError{fmt.Errorf("group %s must go back for the stored messages of an added topic, and server %s would then skip messages "+
		"while the group is running; upgrade the server to 2.10.26 or newer, or first let the group catch up and stop all its instances", g.name, version)}
}

// sequenceBeforeFirst returns a sequence up to which the stream has no message of the patterns.
func (g *group) sequenceBeforeFirst(ctx context.Context, log jetstream.StreamState, patterns []string) (uint64, error) {
	get := "STREAM.MSG.GET." + g.cfg.Stream
	if isDenied(checkPermission(ctx, g.js.Conn(), jetstream.DefaultAPIPrefix+get)) {
		return max(log.FirstSeq, 1) - 1, nil
	}
	before := log.LastSeq
	for _, filter := range limitFilters(g.filters(patterns...)) {
		var first struct{ Message struct{ Seq uint64 } }
		err := request(ctx, g.js, get, fmt.Appendf(nil, `{"seq":1,"next_by_subj":%q}`, filter), &first)
		if hasCode(err, jetstream.JSErrCodeMessageNotFound) {
			continue
		}
		if err != nil {
			return 0, err
		}
		before = min(before, first.Message.Seq-1)
	}
	return before, nil
}

// wentBack reports whether a message lies before the group's position, as it does once another instance has begun a pass.
func (g *group) wentBack(msg *natsgo.Msg) bool {
	meta, err := msg.Metadata()
	return err == nil && meta.Sequence.Stream <= g.latest.Load().Acked
}
