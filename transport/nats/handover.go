package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport/internal/broker"
)

// .NET CAP has a consumer for each topic of a group, and each has its own position. A new group of
// that name starts at the lowest, and skips what lies before the others.

var errCAPRunning = errors.New("a group cannot be shared with .NET CAP on NATS; it receives once every CAP instance has stopped")

// handover is how far CAP had come when a group was created. It is not read again, because CAP
// creates a missing consumer at the end of the stream.
type handover struct {
	// Acked is, for the filter of each consumer, a sequence up to which it had acknowledged all.
	Acked map[string]uint64 `json:"acked"`
	// Until is the time of the stream's last message, in Unix nanoseconds. A later message with
	// such a sequence belongs to a stream that was created again.
	Until int64 `json:"until"`
}

// handled reports whether CAP had a consumer for a message, and all that it had were past it.
func (h *handover) handled(msg *natsgo.Msg) (handled bool) {
	if h == nil {
		return false
	}
	meta, err := msg.Metadata()
	if err != nil || meta.Timestamp.UnixNano() > h.Until {
		return false
	}
	words := strings.Split(msg.Subject, ".")
	for filter, acked := range h.Acked {
		if overlap(strings.Split(filter, "."), words) {
			if meta.Sequence.Stream > acked {
				return false
			}
			handled = true
		}
	}
	return handled
}

// positions returns those of the replaced consumers that have read a subject of these filters.
func (h *handover) positions(filters ...string) (positions []uint64) {
	if h == nil {
		return nil
	}
	for filter, acked := range h.Acked {
		if overlapsAny(filters, filter) {
			positions = append(positions, acked)
		}
	}
	return positions
}

// start returns the sequence after which a group with these filters has to read.
func (h *handover) start(filters []string) uint64 {
	if len(uncovered(slices.Collect(maps.Keys(h.Acked)), filters)) > 0 {
		return 0 // a topic that CAP did not read starts at its oldest message
	}
	return slices.Min(slices.Collect(maps.Values(h.Acked)))
}

// isNew reports whether the group has neither a saved state nor a consumer.
func (g *group) isNew(ctx context.Context) (bool, error) {
	state, _, err := load[groupState](ctx, g.bucket, keyGroup+g.durable)
	if err != nil || state.StreamID != "" {
		return false, err
	}
	if _, err := g.js.Consumer(ctx, g.cfg.Stream, g.durable); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		return false, err // only the state is missing
	}
	return true, nil
}

// takeOver gives a new group the position of CAP's, or that of Config.Consumers, which its first checkpoint saves.
func (g *group) takeOver(ctx context.Context, stream *jetstream.StreamInfo, patterns []string) error {
	isNew, err := g.isNew(ctx)
	if !isNew {
		return err
	}
	var consumers []*jetstream.ConsumerInfo
	if g.cfg.Consumers[g.name] != "" {
		consumers, err = g.stoppedPredecessor(ctx, stream, patterns)
	} else {
		consumers, err = g.capConsumers(ctx, patterns)
	}
	if err != nil || len(consumers) == 0 {
		return err
	}
	if isNew, err := g.isNew(ctx); !isNew { // another instance may have taken over meanwhile
		return err
	}
	current, err := g.ensureStream(ctx, g.js) // CAP may have stopped only just now
	if err != nil {
		return err
	}
	if !identify(current.CachedInfo()).sameAs(identify(stream)) {
		return fmt.Errorf("stream %s has just been created again", g.cfg.Stream)
	}
	stream = current.CachedInfo()
	h := &handover{Acked: map[string]uint64{}, Until: stream.State.LastTime.UnixNano()}
	for _, c := range consumers {
		if c.PushBound && g.cfg.DotNetCAP {
			return setupError{fmt.Errorf("consumer %s is in use: %w", c.Name, errCAPRunning)}
		}
		if c.PushBound {
			g.cfg.Logger.WarnContext(ctx, ".NET CAP still reads with this group, so both get its messages", slog.String("consumer", c.Name))
		}
		if err := cmp.Or(correctFloor(c, stream.State), checkNotStuck(c)); err != nil && g.cfg.DotNetCAP {
			return setupError{err}
		} else if err != nil {
			g.cfg.Logger.WarnContext(ctx, "the group repeats messages that .NET CAP has handled", slog.Any("err", err))
		}
		for _, filter := range filtersOf(c) {
			h.Acked[filter] = min(ackedThrough(c), stream.State.LastSeq)
		}
	}
	filters := g.filters(patterns...)
	fewer, continues := "the group does not subscribe to all topics that .NET CAP read", "the group continues where .NET CAP stopped"
	if g.cfg.Consumers[g.name] != "" {
		fewer = "the group does not subscribe to all subjects of the replaced consumer"
		continues = "the group continues where the replaced consumer stopped"
	}
	if unread := uncovered(filters, slices.Sorted(maps.Keys(h.Acked))); len(unread) > 0 {
		g.cfg.Logger.WarnContext(ctx, fewer, slog.String("group", g.name), slog.Any("topics", unread))
	}
	start := max(h.start(filters), max(stream.State.FirstSeq, 1)-1)
	g.latest.Store(&groupState{streamIdentity: identify(stream), Acked: start, Checked: start, Handover: h})
	g.cfg.Logger.InfoContext(ctx, continues,
		slog.String("group", g.name), slog.String("stream", g.cfg.Stream), slog.Any("acked", h.Acked))
	return nil
}

// followCAP reads CAP's position again for the subjects that only the added patterns have, because CAP may have
// gone on handling those after the takeover.
func (g *group) followCAP(ctx context.Context, state *groupState, added []string, stream *jetstream.StreamInfo) error {
	h := state.Handover
	if h == nil || g.cfg.Consumers[g.name] != "" {
		return nil
	}
	hasPositions := slices.Max(slices.Collect(maps.Values(h.Acked))) > 0
	if isOfEarlierStream := hasPositions && stream.Created.UnixNano() > h.Until; isOfEarlierStream {
		return nil
	}
	wanted := g.filters(added...)
	read := g.filters(without(state.Patterns, added)...)
	subjects := slices.DeleteFunc(slices.Collect(maps.Keys(h.Acked)), func(subject string) bool {
		return !overlapsAny(wanted, subject) || overlapsAny(read, subject)
	})
	consumers, err := g.guessConsumers(ctx, subjects)
	if err != nil || len(consumers) == 0 {
		return err
	}
	state.Handover = &handover{Acked: maps.Clone(h.Acked), Until: stream.State.LastTime.UnixNano()}
	for _, subject := range subjects {
		if c := consumers[g.capName(subject)]; c != nil {
			state.Handover.Acked[subject] = max(h.Acked[subject], min(ackedThrough(c), stream.State.LastSeq))
		}
	}
	return nil
}

// stuckDeliveries is less than a day's redeliveries of one message, which CAP gets every 30 s.
const stuckDeliveries = 2000

// checkNotStuck refuses a consumer that has long gone past a message without acknowledging it. The
// server does not say which later messages are acknowledged, and CAP forgets them after a day.
func checkNotStuck(c *jetstream.ConsumerInfo) error {
	wentPast := c.Delivered.Stream > c.AckFloor.Stream+uint64(c.NumAckPending) //nolint:gosec // a count
	if c.NumAckPending == 0 || c.NumRedelivered == 0 || !wentPast || c.Delivered.Consumer < c.AckFloor.Consumer+stuckDeliveries {
		return nil
	}
	return fmt.Errorf("consumer %s of .NET CAP has not acknowledged %d messages after sequence %d of stream %s, so all later ones would run again; "+
		"let CAP acknowledge them, or handle them by hand and delete them", c.Name, c.NumAckPending, c.AckFloor.Stream, c.Stream)
}

// capIsBack reports whether CAP reads again through a consumer that the group has replaced.
func (g *group) capIsBack(ctx context.Context) (bool, error) {
	h := g.latest.Load().Handover
	if h == nil {
		return false, nil
	}
	consumers, err := g.guessConsumers(ctx, slices.Collect(maps.Keys(h.Acked)))
	return slices.ContainsFunc(slices.Collect(maps.Values(consumers)), func(c *jetstream.ConsumerInfo) bool { return c.PushBound }), err
}

// capName returns the name of CAP's consumer for a subject.
func (g *group) capName(subject string) string {
	return strings.NewReplacer(">", "_", ".", "_", " ", "_", "*", "_").Replace(g.name + "-" + subject)
}

// capConsumers returns CAP's consumers of the group.
func (g *group) capConsumers(ctx context.Context, patterns []string) ([]*jetstream.ConsumerInfo, error) {
	var all map[string]*jetstream.ConsumerInfo
	err := g.try(ctx, featureHandover, func(ctx context.Context) (err error) {
		all, err = allConsumers(ctx, g.js, g.cfg.Stream)
		return err
	})
	if isDenied(err) {
		var subjects []string
		if subjects, err = g.likelySubjects(ctx, patterns); err == nil {
			all, err = g.guessConsumers(ctx, subjects)
		}
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), func(c *jetstream.ConsumerInfo) bool {
		return c.Name != g.capName(filtersOf(c)[0])
	}), err
}

// likelySubjects returns the subjects of the stream, of its messages and of the patterns.
func (g *group) likelySubjects(ctx context.Context, patterns []string) (subjects []string, _ error) {
	var info jetstream.StreamInfo
	if err := request(ctx, g.js, "STREAM.INFO."+g.cfg.Stream, []byte(`{"subjects_filter":">"}`), &info); err != nil {
		return nil, err
	}
	if len(info.State.Subjects) <= maxFilters { // CAP would read more only through a wildcard
		subjects = slices.Collect(maps.Keys(info.State.Subjects))
	}
	for _, pattern := range patterns {
		subjects = append(subjects, g.filters(pattern)...)
	}
	return broker.Union(subjects, info.Config.Subjects), nil
}

// guessConsumers asks for the consumers that CAP would have for subjects.
func (g *group) guessConsumers(ctx context.Context, subjects []string) (map[string]*jetstream.ConsumerInfo, error) {
	found := map[string]*jetstream.ConsumerInfo{}
	for _, subject := range subjects {
		name, info := g.capName(subject), new(jetstream.ConsumerInfo)
		if !isName(name) {
			continue
		}
		// The Consumer of nats.go refuses a push consumer.
		if err := request(ctx, g.js, "CONSUMER.INFO."+g.cfg.Stream+"."+name, nil, info); err == nil {
			found[name] = info
		} else if !hasCode(err, jetstream.JSErrCodeConsumerNotFound) {
			return nil, fmt.Errorf("consumer %s: %w", name, err)
		}
	}
	return found, nil
}
