package kafka

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// grace is how long a symptom must last to be reported. Commits follow acknowledgements
// with a delay, and brokers learn of a change at different times.
const grace = 4 * commitInterval

// groupWatch compares the topics of a group with its offsets, whether or not it receives.
type groupWatch struct {
	transport *Transport
	group     string

	mu       sync.Mutex
	src      transport.Source
	named    []string // sorted
	checked  time.Time
	recorded []byte // the commits that recordPositions has last stored
	topics   map[string]*topicState
	symptoms map[symptom]time.Time         // when each was first seen
	left     map[partition]kgo.EpochOffset // see noteLeft

	// The topics that are not read: those of a wildcard that the permissions exclude, and the rest.
	excluded, stalled findings
}

type topicState struct {
	id     [16]byte
	unread bool // throughout the last grace period; known only for sources with wildcards
	bounds map[int32]bounds
}

// bounds are the last known start of a log and commit of the group. Kafka forgets the commit when
// it expires, or when the group is deleted.
type bounds struct{ start, commit int64 }

// accounted returns the offset before which a deletion is harmless, or has been reported.
func (b bounds) accounted() int64 { return max(b.start, b.commit) }

type symptom struct {
	kind string
	partition
	offset int64
}

// watch returns the watch of a source's group.
func (t *Transport) watch(src transport.Source) *groupWatch {
	w := &groupWatch{transport: t, group: src.Group, topics: map[string]*topicState{}, left: map[partition]kgo.EpochOffset{}}
	w.mu.Lock()
	if known, ok := t.watches.LoadOrStore(src.Group, w); ok {
		w.mu.Unlock()
		w = known.(*groupWatch)
		w.mu.Lock()
	}
	defer w.mu.Unlock()
	if !slices.Equal(w.src.Topics, src.Topics) {
		clear(w.topics)
	}
	w.src = src
	w.named = t.namedTopics(src)
	return w
}

// names reports whether the group subscribes to a Kafka topic without a wildcard.
func (w *groupWatch) names(topic string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.namesLocked(topic)
}

func (w *groupWatch) namesLocked(topic string) bool {
	_, found := slices.BinarySearch(w.named, topic)
	return found
}

// start returns the offset before which deletions are accounted for, or -1.
func (w *groupWatch) start(p partition) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if state := w.topics[p.topic]; state != nil {
		if b, ok := state.bounds[p.index]; ok {
			return b.accounted()
		}
	}
	return -1
}

// checkIfDue checks a group that no receiver has checked lately.
func (w *groupWatch) checkIfDue(ctx context.Context) error {
	w.mu.Lock()
	src, checked := w.src, w.checked
	w.mu.Unlock()
	if time.Since(checked) < 2*w.transport.cfg.RefreshInterval {
		return nil
	}
	topics, err := w.transport.sourceTopics(ctx, src)
	if err != nil {
		return err
	}
	return w.check(ctx, topics)
}

// survey is what one check has read.
type survey struct {
	starts, ends map[partition]int64
	commits      kadm.OffsetResponses
	symptoms     map[symptom]time.Time
}

// check reports deleted records and topics, and notes the topics that cannot be read.
func (w *groupWatch) check(ctx context.Context, topics []topicInfo) error {
	t, s := w.transport, survey{symptoms: map[symptom]time.Time{}}
	w.mu.Lock()
	src := w.src
	w.mu.Unlock()
	var startsErr, endsErr, err error
	s.starts, startsErr = t.listOffsets(ctx, topics, logStart)
	if len(t.wildcards(src)) > 0 {
		s.ends, endsErr = t.listOffsets(ctx, topics, logEnd)
	}
	// The commits are read last, so that they are not older than the logs.
	if s.commits, err = t.fetchCommits(ctx, w.group); err != nil {
		return err
	}
	w.recordPositions(ctx, src, topics, s.commits)
	for _, loss := range w.compare(ctx, topics, s) {
		t.auditor.Lost(ctx, "%s", loss)
	}
	w.checkLeft(ctx, topics)
	if err := cmp.Or(startsErr, endsErr); err != nil && !isUnknownTopic(err) && !isDenied(err) {
		return fmt.Errorf("list offsets: %w", err)
	}
	return nil
}

func (w *groupWatch) compare(ctx context.Context, topics []topicInfo, s survey) (losses []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	present := map[string]bool{}
	excluded := findings{}
	stalled := findings{}
	for _, topic := range topics {
		present[topic.name] = !isUnknownTopic(topic.err)
		_, leaderless := topic.leaderless()
		switch named := w.namesLocked(topic.name); {
		case topic.unreadable && named:
			stalled.add("group "+w.group+" lacks the Read permission", topic.name)
		case topic.unreadable:
			excluded.add("group "+w.group+" skips what its wildcard matches without the Read permission", topic.name)
		case topic.err != nil:
			if named && w.lasts(s, symptom{kind: "unusable", topic: topic.name}) {
				stalled.add(fmt.Sprintf("group %s cannot read: %v", w.group, topic.err), topic.name)
			}
		default:
			if leaderless && w.lasts(s, symptom{kind: "leaderless", topic: topic.name}) {
				stalled.add("group "+w.group+" waits for a partition that has no leader", topic.name)
			}
			losses = append(losses, w.compareTopic(topic, s)...)
		}
	}
	for name, state := range w.topics {
		if present[name] || w.namesLocked(name) || !w.lasts(s, symptom{kind: "missing", topic: name}) {
			continue
		}
		if state.unread { // otherwise it was retired, which is routine
			losses = append(losses, w.deletedTopic(name))
		}
		delete(w.topics, name)
		w.forgetLeftLocked(name)
	}
	known := slices.Concat(w.excluded.sentences(), w.stalled.sentences())
	for _, text := range slices.Concat(excluded.sentences(), stalled.sentences()) {
		if !slices.Contains(known, text) {
			w.transport.cfg.Logger.WarnContext(ctx, "a Kafka topic is not being read", slog.String("detail", text))
		}
	}
	w.checked = time.Now()
	w.symptoms = s.symptoms
	w.excluded = excluded
	w.stalled = stalled
	return losses
}

// compareTopic finds the logs that start after the group's position. If the group passes the
// gap within the grace period, the member that has fetched across it knows whether it was one.
func (w *groupWatch) compareTopic(topic topicInfo, s survey) (losses []string) {
	state := w.topics[topic.name]
	if state != nil && state.id != topic.id {
		losses = append(losses, w.deletedTopic(topic.name))
		w.forgetLeftLocked(topic.name)
		state = nil
	}
	if state == nil {
		state = &topicState{id: topic.id, bounds: map[int32]bounds{}}
		w.topics[topic.name] = state
	}
	var behind bool
	for _, described := range topic.partitions {
		p := partition{topic.name, described.Partition}
		start, listed := s.starts[p]
		commit, committed := s.commits.Lookup(p.topic, p.index)
		if !listed || commit.Err != nil {
			continue
		}
		b, known := state.bounds[p.index]
		if committed && commit.At >= 0 {
			b.commit = commit.At
			known = true
		}
		position := b.accounted()
		behind = behind || max(position, start) < s.ends[p]
		if known && position < start {
			if !w.lasts(s, symptom{"gap", p, position}) {
				continue
			}
			losses = append(losses, w.deletedRecords(p.topic))
		}
		state.bounds[p.index] = bounds{start, b.commit}
	}
	state.unread = behind && w.lasts(s, symptom{kind: "unread", topic: topic.name})
	return losses
}

// lasts notes a symptom, and reports whether all checks of the grace period have seen it.
func (w *groupWatch) lasts(s survey, seen symptom) bool {
	s.symptoms[seen] = cmp.Or(w.symptoms[seen], time.Now())
	return time.Since(s.symptoms[seen]) >= grace
}

// unreadTopics returns the notes and the faults that the last check has found.
func (w *groupWatch) unreadTopics() (excluded, stalled []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.excluded.sentences(), w.stalled.sentences()
}

func (w *groupWatch) deletedTopic(name string) string {
	return fmt.Sprintf("topic %s was deleted; records that group %s had not read are lost; %s", name, w.group, broker.ResendAdvice)
}

func (w *groupWatch) deletedRecords(name string) string {
	return fmt.Sprintf("Kafka deleted records of topic %s that group %s had not acknowledged", name, w.group)
}
