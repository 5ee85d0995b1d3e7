package nats

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A consumer has one position for all its subjects, so it has gone past the stored messages of a topic that is
// added later. It also has no conditional update, so of two instances that add a filter, one can remove the other's.
// Therefore no consumer ever gains a filter. The group begins a new pass instead: it saves where that starts, replaces
// its consumer, and skips what it has acknowledged before.

// pass is one reading of the stream by a group.
type pass struct {
	Number int `json:"number,omitempty"`
	// Acked is, for each pattern of an earlier pass, a sequence up to which its messages are acknowledged.
	Acked map[string]uint64 `json:"acked,omitempty"`
	// Except lists, for a pattern that was added on a stream of others, the overlapping patterns that the group
	// had before. Their messages may be unread, so its entry in Acked does not apply to them.
	Except map[string][]string `json:"except,omitempty"`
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

// maxWaiting returns the limit of open pulls for the pass's consumer, which is the server's default in the first pass.
// The server refuses to change it, so an update that was meant for the consumer of another pass fails.
func (p pass) maxWaiting() int {
	const serverDefault = 512
	return serverDefault + p.Number%serverDefault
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
		if meta.Sequence.Stream <= acked && transport.Match(pattern, topic) && !broker.MatchAny(p.Except[pattern], topic) {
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
		s.Acked = max(c.Config.OptStartSeq, 1) - 1
	}
	s.Acked = max(s.Acked, ackedThrough(c))
	return true
}

// markHandled makes later passes skip the messages of some patterns up to a sequence. The stream must have been
// read after that sequence was.
func (p *pass) markHandled(patterns []string, through uint64, log jetstream.StreamState) {
	acked := map[string]uint64{}
	maps.Copy(acked, p.Acked)
	except := map[string][]string{}
	maps.Copy(except, p.Except)
	for _, pattern := range patterns {
		if through >= acked[pattern] {
			acked[pattern] = through
			delete(except, pattern)
		}
	}
	p.Acked = acked
	p.Except = except
	p.Until = max(0, log.LastTime.UnixNano())
}

// markUnknownUnbound covers a state whose Unbind has not recorded its patterns, as in 0.13.0. Any stored message
// may then have been handled, too long ago for an inbox to know it.
func (s *groupState) markUnknownUnbound(log jetstream.StreamState) {
	if s.Unbound != "" && len(s.Pass.Acked) == 0 {
		s.Pass.markHandled([]string{"#"}, s.Acked, log)
	}
}

// search is a call of sequenceBeforeFirst.
type search struct {
	streamIdentity

	patterns []string
	after    uint64
	result   uint64
}

// searchOnce keeps a result for the next attempt of a checkpoint, because it stays valid. On a slow link,
// a running instance would otherwise save its position during every attempt.
func (g *group) searchOnce(ctx context.Context, last *search, next search, log jetstream.StreamState) (_ uint64, err error) {
	if !last.sameAs(next.streamIdentity) || !slices.Equal(last.patterns, next.patterns) || last.after > next.after {
		if next.result, err = g.sequenceBeforeFirst(ctx, log, next.patterns, next.after); err != nil {
			return 0, err
		}
		*last = next
	}
	return max(last.result, next.after), nil
}

// addPatterns adds patterns to a state that is up to date. It begins a new pass if one is new to an existing group, or
// if the consumer lacks a filter, as after an operator's edit. previous is the state of the last checkpoint, which has
// made the same check. consumer is nil if the current pass has none.
func (g *group) addPatterns(ctx context.Context, state, previous *groupState, consumer *jetstream.ConsumerInfo, patterns []string, last *search) error {
	var missed []string
	if len(state.Patterns) > 0 {
		missed = without(patterns, state.Patterns)
	}
	state.Patterns = broker.Union(state.Patterns, patterns)
	if consumer != nil {
		missed = broker.Union(missed, g.unread(filtersOf(consumer), state.Patterns))
	}
	if len(missed) == 0 {
		return nil
	}
	if err := g.checkReplaceable(consumer); err != nil {
		return err
	}
	stream, err := g.ensureStream(ctx, g.js)
	if err != nil {
		return err
	}
	log := stream.CachedInfo().State
	state.Pass.markHandled(previous.Patterns, previous.Acked, log)
	state.Pass.markHandled(without(state.Patterns, missed), state.Acked, log)
	start := max(previous.Checked, max(log.FirstSeq, 1)-1)
	if g.goesBack() {
		start, err = g.searchOnce(ctx, last, search{streamIdentity: state.streamIdentity, patterns: missed}, log)
	} else {
		added := without(missed, previous.Patterns)
		g.skipOldMessages(state, added, max(start, state.Acked), log)
		if start > state.Acked && len(added) == len(missed) { // so that a quiet group does not read all that it skips
			known := without(state.Patterns, added)
			state.Acked, err = g.searchOnce(ctx, last, search{streamIdentity: state.streamIdentity, patterns: known, after: state.Acked}, log)
		}
	}
	if err != nil {
		return err
	}
	state.Pass.Number++
	state.Acked = min(state.Acked, start)
	state.Checked = min(state.Checked, start)
	return nil
}

// skipOldMessages makes sorted patterns that are added on a stream of others start after a sequence, because their
// old messages may have been handled elsewhere. That sequence can lie past an unread message, since NumPending lags.
func (g *group) skipOldMessages(state *groupState, added []string, through uint64, log jetstream.StreamState) {
	state.Pass.markHandled(added, through, log)
	known := map[string][]string{}
	for _, pattern := range without(state.Patterns, added) {
		known[pattern] = g.filters(pattern)
	}
	for _, pattern := range added {
		filters := g.filters(pattern)
		for other, theirs := range known {
			if slices.ContainsFunc(filters, func(filter string) bool { return overlapsAny(theirs, filter) }) {
				state.Pass.Except[pattern] = append(state.Pass.Except[pattern], other)
			}
		}
	}
}

// without returns the patterns that are not among the sorted others.
func without(patterns, others []string) []string {
	return slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool {
		_, found := slices.BinarySearch(others, pattern)
		return found
	})
}

// unread returns the patterns for which a consumer's sorted filters do not suffice.
func (g *group) unread(filters, patterns []string) []string {
	if slices.Equal(filters, limitFilters(g.filters(patterns...))) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool { return len(uncovered(filters, g.filters(pattern))) == 0 })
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
	return setupError{fmt.Errorf("group %s must replace its consumer to read another topic, and server %s would then skip messages "+
		"while the group is running; upgrade the server to 2.10.26 or newer, or first let the group catch up and stop all its instances", g.name, version)}
}

// maxSearches limits the simultaneous requests of sequenceBeforeFirst, because each answer has a whole message.
const maxSearches = 8

// sequenceBeforeFirst returns a sequence up to which the stream has no message of the patterns after another.
func (g *group) sequenceBeforeFirst(ctx context.Context, log jetstream.StreamState, patterns []string, after uint64) (uint64, error) {
	get := "STREAM.MSG.GET." + g.cfg.Stream
	if isDenied(checkPermission(ctx, g.js.Conn(), jetstream.DefaultAPIPrefix+get)) {
		return max(log.FirstSeq, 1) - 1, nil
	}
	before := log.LastSeq
	for filters := range slices.Chunk(limitFilters(g.filters(patterns...)), maxSearches) {
		firsts := make([]struct{ Message struct{ Seq uint64 } }, len(filters))
		errs := make([]error, len(filters))
		var requests sync.WaitGroup
		for i, filter := range filters {
			requests.Go(func() {
				errs[i] = request(ctx, g.js, get, fmt.Appendf(nil, `{"seq":%d,"next_by_subj":%q}`, after+1, filter), &firsts[i])
			})
		}
		requests.Wait()
		for i, err := range errs {
			if err == nil {
				before = min(before, firsts[i].Message.Seq-1)
			} else if !hasCode(err, jetstream.JSErrCodeMessageNotFound) {
				return 0, err
			}
		}
	}
	return before, nil
}

// wentBack reports whether a message lies before the group's position, as it does once another instance has begun a pass.
func (g *group) wentBack(msg *natsgo.Msg) bool {
	meta, err := msg.Metadata()
	return err == nil && meta.Sequence.Stream <= g.latest.Load().Acked
}
