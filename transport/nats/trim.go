package nats

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A transport trims its stream once in this many refresh intervals.
const trimIntervals = 12

// subjectsPerPage is how many subjects the server lists in one response.
const subjectsPerPage = 100_000

// probePrefix starts the name of the consumer with which trim finds the message of a time.
const probePrefix = "gocap-probe-"

// position is how far a group or another client's consumer has acknowledged its subjects.
type position struct {
	reads func(subject string) bool
	acked uint64
	// filters are those of the consumer, sorted.
	filters []string
}

func (g *group) trimIfDue(ctx context.Context) error {
	last := g.trimmedAt.Load()
	due := g.cfg.Retention >= 0 && time.Since(time.Unix(0, last)) >= trimIntervals*g.cfg.RefreshInterval
	if !due || !g.trimmedAt.CompareAndSwap(last, time.Now().UnixNano()) {
		return nil
	}
	return g.try(ctx, featureTrimming, g.trim)
}

// trim deletes old messages that all their readers have acknowledged. The server's own policies
// do not fit: limits delete unread messages, and interest those that no group reads yet.
func (g *group) trim(ctx context.Context) error {
	stream, err := g.js.Stream(ctx, g.cfg.Stream)
	if err != nil {
		return err
	}
	info := stream.CachedInfo()
	cutoff := info.TimeStamp.Add(-g.cfg.Retention)
	if info.Config.Metadata[metadataID] == "" || info.State.Msgs == 0 || info.State.FirstTime.After(cutoff) {
		return nil
	}
	old, err := sequenceBefore(ctx, stream, cutoff)
	if err != nil {
		return err
	}
	if info, err = stream.Info(ctx, jetstream.WithSubjectFilter(">")); err != nil {
		return err
	}
	positions, err := g.positions(ctx, stream)
	if err != nil {
		return err
	}
	if !hasLeader(info) {
		return errNoLeader
	}
	limits := map[string]uint64{}
	common := old
	highest := uint64(0)
	for subject := range info.State.Subjects {
		limits[subject] = min(old, ackedByAll(positions, subject))
		common = min(common, limits[subject])
		highest = max(highest, limits[subject])
	}
	if len(limits) >= subjectsPerPage {
		common = 0 // a subject may have been missed between two pages
	}
	first := max(1, info.State.FirstSeq)
	if highest < first {
		return nil
	}
	if err := g.bucket.raiseTrimmed(ctx, identify(info).StreamID, highest); err != nil {
		return err
	}
	if common >= first {
		if err := stream.Purge(ctx, jetstream.WithPurgeSequence(common+1)); err != nil {
			return err
		}
	}
	for subject, through := range limits {
		if through >= first && through > common {
			if err := g.purgeSubject(ctx, stream, positions, subject, through); err != nil {
				return err
			}
		}
	}
	return nil
}

// ackedByAll returns the lowest position of a subject's readers. It returns 0 if there are none,
// or if a purge would take the subject for a filter.
func ackedByAll(positions []position, subject string) uint64 {
	acked := uint64(math.MaxUint64)
	for _, p := range positions {
		if p.reads(subject) {
			acked = min(acked, p.acked)
		}
	}
	if acked == math.MaxUint64 || transport.IsPattern(subject) || strings.HasSuffix(subject, ">") {
		return 0
	}
	return acked
}

// purgeSubject deletes a subject's messages up to a sequence. Older servers then move each consumer
// that has the subject as a filter to the subject's next message, past unread messages of its other
// filters (nats-server pull request 8572). For such a consumer, an acknowledged message is kept.
func (g *group) purgeSubject(ctx context.Context, stream jetstream.Stream, positions []position, subject string, through uint64) error {
	keep := through + 1
	if slices.ContainsFunc(positions, func(p position) bool {
		_, exact := slices.BinarySearch(p.filters, subject)
		return exact && len(p.filters) > 1
	}) {
		err := g.try(ctx, featureSubjectTrimming, func(ctx context.Context) (err error) {
			keep, err = recentMessage(ctx, stream, subject, through)
			return err
		})
		if isDenied(err) {
			return nil
		}
		if err != nil || keep <= 1 { // the server takes 0 and 1 for no limit
			return err
		}
	}
	return stream.Purge(ctx, jetstream.WithPurgeSubject(subject), jetstream.WithPurgeSequence(keep))
}

// recentMessage returns the sequence of one of a subject's last messages up to a sequence, or 0.
func recentMessage(ctx context.Context, stream jetstream.Stream, subject string, through uint64) (uint64, error) {
	msg, err := stream.GetLastMsgForSubject(ctx, subject)
	for span := uint64(1); err == nil && msg.Sequence > through; span *= 2 {
		if span/2 >= through {
			return 0, nil
		}
		msg, err = stream.GetMsg(ctx, through+1-min(span, through), jetstream.WithGetMsgSubject(subject))
	}
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return msg.Sequence, nil
}

// sequenceBefore returns the sequence of the last message stored before a time.
func sequenceBefore(ctx context.Context, stream jetstream.Stream, at time.Time) (uint64, error) {
	probe, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		Name: probePrefix + rand.Text(), DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: &at, MemoryStorage: true, Replicas: 1,
	})
	if err != nil {
		return 0, err
	}
	return probe.CachedInfo().Delivered.Stream, stream.DeleteConsumer(ctx, probe.CachedInfo().Name)
}

func (g *group) positions(ctx context.Context, stream jetstream.Stream) (all []position, _ error) {
	consumers, err := allConsumers(ctx, g.js, g.cfg.Stream)
	if err != nil {
		return nil, err
	}
	groups, err := g.bucket.names(ctx, keyGroup)
	if err != nil {
		return nil, err
	}
	for _, durable := range groups {
		state, _, err := load[groupState](ctx, g.bucket, keyGroup+durable)
		if err != nil {
			return nil, err
		}
		if len(state.Patterns) == 0 {
			continue // the key was deleted
		}
		if !state.sameAs(identify(stream.CachedInfo())) {
			state.Acked = 0
		}
		if c := consumers[durable]; c != nil { // on a full server, it is ahead of the state
			state.follow(c)
			delete(consumers, durable)
		}
		all = append(all, g.groupPosition(state.Patterns, state.Acked))
	}
	for _, c := range consumers {
		filters := filtersOf(c)
		if patterns := unsavedPatterns(c.Config); len(patterns) > 0 {
			all = append(all, g.groupPosition(patterns, ackedThrough(c)))
		} else if c.Config.Durable != "" {
			all = append(all, position{func(subject string) bool { return overlapsAny(filters, subject) }, ackedThrough(c), filters})
		}
	}
	return all, nil
}

// groupPosition needs sorted patterns.
func (g *group) groupPosition(patterns []string, acked uint64) position {
	wildcards := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool { return !transport.IsPattern(pattern) })
	return position{acked: acked, filters: g.filters(patterns...), reads: func(subject string) bool {
		topic := g.topicOf(subject)
		_, named := slices.BinarySearch(patterns, topic)
		return named || broker.MatchAny(wildcards, topic)
	}}
}
