package kafka

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// maxStampAge is how long before its arrival a record may have got its time, by retries and a slow clock.
	maxStampAge   = 2 * time.Minute
	resumeBackoff = 500 * time.Millisecond
)

// A truncation is the loss of a log's end, after which franz-go has moved from one offset to another.
type truncation struct {
	partition

	from, to int64
	reset    bool // franz-go is known to have used its reset offset, and not the one where the logs diverge
}

// truncated reports that a log has lost its end, and continues at the first record that may be unread.
// It moves the group's commit back, because later offsets now belong to other records.
func (m *member) truncated(ctx context.Context, cut truncation) error {
	offset, err := m.resumeOffset(ctx, cut)
	// A new Receive could find that the log has grown past the commit, so the member tries for as long as it may.
	for began := time.Now(); err != nil && time.Since(began) < maxSilentFailure && broker.Sleep(ctx, resumeBackoff) == nil; {
		offset, err = m.resumeOffset(ctx, cut)
	}
	if err != nil {
		m.auditor.Lost(ctx, truncatedLog, cut.index, cut.topic)
		return fmt.Errorf("resume after a truncation: %w", err)
	}
	m.auditor.Lost(ctx, truncatedLog+"; the group continues at offset %d", cut.index, cut.topic, offset)
	at := kgo.EpochOffset{Epoch: -1, Offset: offset}
	m.mu.Lock()
	if a := m.assignments[cut.partition]; a != nil && a.acked < a.delivered {
		at.Offset = min(offset, a.acked)
	}
	m.assign(cut.partition, at)
	m.mu.Unlock()
	m.consumer.SetOffsets(map[string]map[int32]kgo.EpochOffset{cut.topic: {cut.index: at}})
	return nil
}

// resumeOffset skips the records that the group is known to have read, because the inbox may have forgotten them.
// Those are before its recorded position, and older than that. A producer can backdate a record, so none is
// skipped whose id the inbox would still have.
func (m *member) resumeOffset(ctx context.Context, cut truncation) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	log, at, err := m.recordedPosition(ctx, cut.partition)
	if err != nil || at.Seen == 0 {
		return cut.to, err
	}
	start, startErr := m.offsetAt(ctx, log, logStart)
	end, endErr := m.offsetAt(ctx, log, logEnd) // before the times, so that it includes no record which they miss
	newer, newerErr := m.offsetAt(ctx, log, at.Seen+1)
	recent, recentErr := m.offsetAt(ctx, log, at.Seen-maxStampAge.Milliseconds())
	// The other half of the ids' time is left for reading them again.
	kept, keptErr := m.offsetAt(ctx, log, max(anyTime, time.Now().Add(-m.src.KeepsIDsFor/2).UnixMilli()))
	switch err := cmp.Or(startErr, endErr, newerErr, recentErr, keptErr); {
	case err != nil:
		return 0, err
	case !cut.reset && cut.to > start: // Kafka has located the truncation
		return cut.to, nil
	case at.Offset < cut.from && at.Offset <= min(newer, end): // the truncation is after the position
		return max(cut.to, min(at.Offset, kept)), nil
	}
	return max(cut.to, min(at.Offset, recent, kept, end)), nil
}

// recordedPosition returns a topic with only one partition, and the position in that. It is zero if there is none.
func (m *member) recordedPosition(ctx context.Context, p partition) (log topicInfo, _ position, _ error) {
	if m.src.Positions == nil {
		return log, position{}, nil
	}
	recorded, err := readPositions(ctx, m.src)
	if err != nil {
		return log, position{}, err
	}
	topics, err := m.describe(ctx, []string{p.topic})
	if err != nil || len(topics) == 0 {
		return log, position{}, err
	}
	log = topics[0]
	log.partitions = slices.DeleteFunc(log.partitions, func(other kmsg.MetadataResponseTopicPartition) bool { return other.Partition != p.index })
	if len(log.partitions) == 0 {
		return log, position{}, nil
	}
	valid, err := m.validIn(ctx, log, recorded[p.topic])
	return log, valid[p.index], err
}

// offsetAt returns the offset of a time in a topic's only partition, or the largest number if all records are older.
func (t *Transport) offsetAt(ctx context.Context, log topicInfo, since int64) (int64, error) {
	p := partition{log.name, log.partitions[0].Partition}
	listed, err := t.listOffsets(ctx, []topicInfo{log}, since)
	offset, found := listed[p]
	switch {
	case !found:
		return 0, cmp.Or(err, unlisted(p))
	case offset < 0:
		return math.MaxInt64, nil
	}
	return offset, nil
}
