package kafka

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Kafka deletes the commits of a group that has had no member for offsets.retention.minutes. The transport
// therefore copies them to Source.Positions, and commits them again before it joins the group. The same
// record tells a group where to resume after a truncation that Kafka cannot locate.

// positions are the recorded commits of a group, by Kafka topic. They are a stored format.
type positions map[string]topicPositions

type topicPositions struct {
	// ID tells a topic from a later one of the same name, in which the offsets would skip records.
	ID      string             `json:"id"`
	Commits map[int32]position `json:"commits,omitempty"`
}

type position struct {
	Offset int64 `json:"offset"`
	Epoch  int32 `json:"epoch"`
	// Seen is when the offset was first found within the log, in Unix milliseconds. Older releases leave it out.
	Seen int64 `json:"seen,omitempty"`
	// Oldest is the first record that the log had then. It stands in for the id of a topic that has none.
	Oldest *stamp `json:"oldest,omitempty"`
}

// noID is recorded for a topic without an id. Older releases would take "" for a match with any such topic.
const noID = "none"

func (i topicInfo) recordedID() string {
	if i.id == [16]byte{} {
		return noID
	}
	return hex.EncodeToString(i.id[:])
}

// validIn returns the positions that are known to belong to a topic, and not to an earlier one of its name.
func (t *Transport) validIn(ctx context.Context, topic topicInfo, recorded topicPositions) (map[int32]position, error) {
	if !topic.readable() || recorded.ID != noID && recorded.ID != topic.recordedID() {
		return nil, nil
	}
	if recorded.ID != noID {
		return recorded.Commits, nil
	}
	oldest, err := t.listStamps(ctx, []topicInfo{topic}, anyTime)
	if err != nil {
		return nil, err
	}
	valid := map[int32]position{}
	for _, p := range topic.partitions {
		at, known := recorded.Commits[p.Partition]
		first, listed := oldest[partition{topic.name, p.Partition}]
		if known && !listed {
			return nil, unlisted(partition{topic.name, p.Partition})
		}
		if known && at.isInLogFrom(first) {
			valid[p.Partition] = at
		}
	}
	return valid, nil
}

// isInLogFrom reports whether a log that begins with a record is the one of the position. If all records
// that were read are deleted, it need not know: the group rightly starts at the oldest.
func (p position) isInLogFrom(first stamp) bool {
	if p.Oldest == nil || first.Offset < 0 {
		return false
	}
	trimmed := first.Offset > p.Oldest.Offset && first.Time <= p.Seen
	return first == *p.Oldest || trimmed
}

// Locate implements transport.Locator.
func (t *Transport) Locate(group string) string { return t.consumerGroup(group) }

func readPositions(ctx context.Context, src transport.Source) (positions, error) {
	recorded := positions{}
	stored, err := src.Positions.Read(ctx)
	if len(stored) > 0 {
		err = json.Unmarshal(stored, &recorded)
	}
	if err != nil {
		return nil, fmt.Errorf("read the recorded offsets of group %s: %w", src.Group, err)
	}
	return recorded, nil
}

// fetchCommits returns no commits for a group that Kafka does not know.
func (t *Transport) fetchCommits(ctx context.Context, group string) (kadm.OffsetResponses, error) {
	commits, err := t.admin().FetchOffsets(ctx, t.consumerGroup(group))
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, fmt.Errorf("read the offsets of group %s: %w", group, err)
	}
	return commits, nil
}

// restorePositions commits the recorded position of each partition for which Kafka has none. That includes
// the topics of other instances, because Kafka accepts such commits only while the group is empty.
func (t *Transport) restorePositions(ctx context.Context, src transport.Source) error {
	if t.invalid != nil || src.Positions == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout/2)
	defer cancel()
	missing, err := t.expiredCommits(ctx, src)
	if err != nil || len(missing) == 0 {
		return err
	}
	results, err := t.admin().CommitOffsets(ctx, t.consumerGroup(src.Group), missing)
	if err == nil {
		err = results.Error()
	}
	switch {
	case err == nil:
		t.cfg.Logger.WarnContext(ctx, "Kafka had lost offsets of a group; it resumes at those in the database", slog.String("group", src.Group))
		return nil
	case isAny(err, kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.RebalanceInProgress):
		return nil // the group has a member, which has restored them or is already reading
	case isAny(err, kerr.TopicAuthorizationFailed):
		return nil // the other topics are restored, and the watch reports this one
	}
	return fmt.Errorf("restore the offsets of group %s: %w", src.Group, err)
}

func (t *Transport) expiredCommits(ctx context.Context, src transport.Source) (kadm.Offsets, error) {
	recorded, err := readPositions(ctx, src)
	maps.DeleteFunc(recorded, func(_ string, p topicPositions) bool { return len(p.Commits) == 0 })
	if err != nil || len(recorded) == 0 {
		return nil, err
	}
	topics, err := t.describe(ctx, slices.Collect(maps.Keys(recorded)))
	if err != nil {
		return nil, err
	}
	commits, err := t.fetchCommits(ctx, src.Group)
	if err != nil {
		return nil, err
	}
	missing := kadm.Offsets{}
	for _, topic := range topics {
		expired := recorded[topic.name]
		maps.DeleteFunc(expired.Commits, func(index int32, _ position) bool {
			commit, found := commits.Lookup(topic.name, index)
			return found && (commit.Err != nil || commit.At >= 0)
		})
		if len(expired.Commits) == 0 {
			continue
		}
		valid, err := t.validIn(ctx, topic, expired)
		if err != nil {
			return nil, err
		}
		for index, at := range valid {
			// checkPositions recognizes the transport's own commits by their metadata.
			missing.Add(kadm.Offset{Topic: topic.name, Partition: index, At: at.Offset, LeaderEpoch: at.Epoch, Metadata: t.clientID() + "-restored"})
		}
	}
	return missing, nil
}

// recordPositions stores the commits if they have changed, and reports the topics that were replaced
// since the last record. After a failure, the next check tries again.
func (w *groupWatch) recordPositions(ctx context.Context, src transport.Source, topics []topicInfo, commits kadm.OffsetResponses) {
	if src.Positions == nil {
		return
	}
	current := positionsOf(topics, commits)
	fingerprint, _ := json.Marshal(current) // it has only strings and numbers
	w.mu.Lock()
	unchanged := bytes.Equal(fingerprint, w.recorded)
	w.mu.Unlock()
	if unchanged {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, broker.StopTimeout)
	defer cancel()
	complete, err := w.mergePositions(ctx, src, topics, current, commits)
	if err != nil {
		w.transport.cfg.Logger.WarnContext(ctx, "the offsets of a Kafka group were not recorded in the database", slog.String("group", src.Group), slog.Any("err", err))
	}
	if err != nil || !complete {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.recorded = fingerprint
}

func positionsOf(topics []topicInfo, commits kadm.OffsetResponses) positions {
	current := positions{}
	for _, topic := range topics {
		if topic.err != nil {
			continue
		}
		p := topicPositions{ID: topic.recordedID(), Commits: map[int32]position{}}
		for index, commit := range commits[topic.name] {
			if commit.Err == nil && commit.At >= 0 {
				p.Commits[index] = position{Offset: commit.At, Epoch: commit.LeaderEpoch}
			}
		}
		current[topic.name] = p
	}
	return current
}

// mergePositions keeps the recorded commits that Kafka has lost, and those of topics that only other instances read.
// It reports whether it has stored all current commits.
func (w *groupWatch) mergePositions(ctx context.Context, src transport.Source, topics []topicInfo, current positions, commits kadm.OffsetResponses) (bool, error) {
	recorded, err := readPositions(ctx, src)
	if err != nil {
		return false, err
	}
	complete := true
	seen := time.Now().UnixMilli()
	// A partition without an answer keeps its record.
	ends, _ := w.transport.listOffsets(ctx, topics, logEnd)
	withoutID := slices.DeleteFunc(slices.Clone(topics), func(topic topicInfo) bool { return topic.recordedID() != noID })
	oldest, _ := w.transport.listStamps(ctx, withoutID, anyTime)
	maps.DeleteFunc(recorded, func(name string, _ topicPositions) bool {
		return len(commits[name]) == 0 && !slices.ContainsFunc(topics, func(topic topicInfo) bool { return topic.name == name })
	})
	for name, now := range current {
		before, known := recorded[name]
		if known && before.ID != now.ID {
			if before.ID != noID && now.ID != noID { // otherwise the broker's version has changed
				w.transport.auditor.Lost(ctx, "%s", w.deletedTopic(name))
			}
			before.Commits = nil
		}
		for index, at := range now.Commits {
			first, listed := oldest[partition{name, index}]
			// The commits in a deleted topic can outlast it for a moment.
			if at.Offset > ends[partition{name, index}] || now.ID == noID && !listed {
				delete(now.Commits, index)
				complete = false
				continue
			}
			at.Seen = seen
			last := before.Commits[index]
			if last.Offset == at.Offset && last.Seen > 0 {
				at.Seen = last.Seen
			}
			if last.Offset > at.Offset && now.ID != noID { // without an id, it may be a position in an earlier topic
				w.noteLeft(partition{name, index}, kgo.EpochOffset{Epoch: last.Epoch, Offset: last.Offset})
			}
			if listed && first.Offset >= 0 {
				at.Oldest = &first
			}
			now.Commits[index] = at
		}
		for index, at := range before.Commits {
			if _, committed := now.Commits[index]; !committed {
				now.Commits[index] = at
			}
		}
		recorded[name] = now
	}
	encoded, _ := json.Marshal(recorded) // it has only strings and numbers
	return complete, src.Positions.Write(ctx, encoded)
}

// recordLastPositions is called after the member's last commit.
func (m *member) recordLastPositions(ctx context.Context) {
	if m.src.Positions == nil {
		return
	}
	topics, err := m.sourceTopics(ctx, m.src)
	if err != nil {
		return // the record lacks only the commits since the last check
	}
	if commits, err := m.fetchCommits(ctx, m.src.Group); err == nil {
		m.watch.recordPositions(ctx, m.src, topics, commits)
	}
}
