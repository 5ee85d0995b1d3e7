package nats

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// A consumer has one position for all its subjects, so it has gone past the stored messages of a topic that is
// added later. It also has no conditional update, so of two instances that add a filter, one can remove the other's.
// Therefore no consumer ever gains a filter. The group begins a new pass instead: it saves where that starts, replaces
// its consumer, and skips what it has acknowledged before.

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
	if err := g.followCAP(ctx, state, without(missed, previous.Patterns), stream.CachedInfo()); err != nil {
		return err
	}
	log := stream.CachedInfo().State
	state.Pass.markHandled(previous.Patterns, previous.Acked, log)
	state.Pass.markHandled(without(state.Patterns, missed), state.Acked, log)
	var start uint64
	if g.goesBack() {
		start, err = g.searchOnce(ctx, last, search{streamIdentity: state.streamIdentity, patterns: missed}, log)
	} else {
		start, err = g.startOnStreamOfOthers(ctx, state, previous, missed, log, last)
	}
	if err != nil {
		return err
	}
	state.Pass.Number++
	state.Acked = min(state.Acked, start)
	if !g.mayExpire(state, previous, missed, stream.CachedInfo().Config) {
		state.Checked = min(state.Checked, start)
	}
	return nil
}

// mayExpire reports whether the stream's limits may delete the stored messages of the missed patterns without a loss.
// The oldest are always about to go, and no subscription has waited for those of a topic that is only now added.
func (g *group) mayExpire(state, previous *groupState, missed []string, stream jetstream.StreamConfig) bool {
	allAdded := len(without(missed, previous.Patterns)) == len(missed)
	inherited := len(state.Handover.positions(g.filters(missed...)...)) > 0
	return allAdded && !inherited && expiresMessages(stream)
}

func expiresMessages(stream jetstream.StreamConfig) bool {
	return stream.MaxAge > 0 || discardsOld(stream)
}

// logRereading explains the delay of a pass that begins before the group's position.
func (g *group) logRereading(ctx context.Context, state *groupState) {
	if furthest := state.Pass.furthest(); furthest > state.Acked {
		g.cfg.Logger.InfoContext(ctx, "the group reads the stream again for the stored messages of an added topic, and skips what it has handled; new messages wait meanwhile",
			slog.String("group", g.name), slog.String("stream", g.cfg.Stream), slog.Uint64("from", state.Acked+1), slog.Uint64("to", furthest))
	}
}

// startOnStreamOfOthers returns the sequence after which a new pass reads the missed patterns. An added one starts at the
// group's position. If the group has never had it, the subjects that its predecessor has read start where that has stopped.
func (g *group) startOnStreamOfOthers(ctx context.Context, state, previous *groupState, missed []string, log jetstream.StreamState, last *search) (_ uint64, err error) {
	deleted := max(log.FirstSeq, 1) - 1
	start := max(previous.Checked, deleted)
	added := without(missed, previous.Patterns)
	inherited := slices.DeleteFunc(slices.Clone(added), func(pattern string) bool {
		_, wasUnbound := state.Pass.Acked[pattern]
		return wasUnbound || len(state.Handover.positions(g.filters(pattern)...)) == 0
	})
	g.skipOldMessages(state, added, max(start, state.Acked, state.Pass.furthest()), log)
	if len(inherited) > 0 {
		for _, pattern := range inherited {
			state.Pass.Inherited[pattern] = 0
		}
		stopped := max(slices.Min(state.Handover.positions(g.filters(inherited...)...)), deleted)
		first, err := g.searchOnce(ctx, last, search{streamIdentity: state.streamIdentity, patterns: inherited, after: stopped}, log)
		return min(start, first), err
	}
	if start > state.Acked && len(added) == len(missed) { // so that a quiet group does not read all that it skips
		known := without(state.Patterns, added)
		state.Acked, err = g.searchOnce(ctx, last, search{streamIdentity: state.streamIdentity, patterns: known, after: state.Acked}, log)
	}
	return start, err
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

// wentBack reports whether a message lies before the group's position, as it does once another instance has begun a pass.
func (g *group) wentBack(msg *natsgo.Msg) bool {
	meta, err := msg.Metadata()
	return err == nil && meta.Sequence.Stream <= g.latest.Load().Acked
}
