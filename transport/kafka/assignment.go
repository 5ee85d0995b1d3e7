package kafka

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/transport/internal/broker"
)

// revokeWait is how long a rebalance waits for fetched records to be acknowledged. The next
// owner of the partition receives the others again.
const revokeWait = time.Second

func noPosition() kgo.EpochOffset { return kgo.EpochOffset{Epoch: -1, Offset: -1} }

// assignment is one period in which a member reads a partition without going back.
type assignment struct {
	id string
	// next is the position after the last fetched record. It starts at the group's commit, and
	// has a negative offset without one.
	next             kgo.EpochOffset
	delivered, acked int64       // the offsets after the last such records
	marker           *kgo.Record // a transaction marker after the last delivered record
}

type record struct {
	*kgo.Record

	assignment *assignment
}

// assign starts an assignment. The caller holds mu.
func (m *member) assign(p partition, at kgo.EpochOffset) *assignment {
	m.lastID++
	a := &assignment{id: strconv.Itoa(m.lastID), next: at, delivered: at.Offset, acked: at.Offset}
	m.assignments[p] = a
	return a
}

type groupOffsets = map[string]map[int32]kgo.Offset

// assigned notes where reading starts, after a kgo.AdjustFetchOffsetsFn of the user has had its say.
func (m *member) assigned(ctx context.Context, offsets groupOffsets) (_ groupOffsets, err error) {
	if adjust, _ := m.client.OptValue(kgo.AdjustFetchOffsetsFn).(func(context.Context, groupOffsets) (groupOffsets, error)); adjust != nil {
		if offsets, err = adjust(ctx, offsets); err != nil {
			return nil, err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for topic, partitions := range offsets {
		for index, offset := range partitions {
			at := offset.EpochOffset()
			if offset != kgo.NewOffset().At(at.Offset).WithEpoch(at.Epoch) { // such as a time
				at = noPosition()
			}
			m.assign(partition{topic, index}, at)
		}
	}
	return offsets, nil
}

// accept appends the records of a fetch that are to be delivered.
func (m *member) accept(ctx context.Context, records []record, fetched kgo.FetchTopicPartition) ([]record, error) {
	p, first := partition{fetched.Topic, fetched.Partition}, fetched.Records[0]
	m.mu.Lock()
	a := m.assignments[p]
	if a == nil {
		a = m.assign(p, noPosition())
	}
	expected := a.next
	m.mu.Unlock()
	if expected.Offset >= 0 && (first.Offset < expected.Offset || first.LeaderEpoch >= 0 && first.LeaderEpoch < expected.Epoch) {
		// franz-go resets a commit beyond the log without an error.
		return records, m.truncated(ctx, truncation{partition: p, from: expected.Offset, to: first.Offset, reset: true})
	}
	if position := max(expected.Offset, m.watch.start(p)); position >= 0 && position < min(first.Offset, fetched.LogStartOffset) {
		m.auditor.Lost(ctx, "%s", m.watch.deletedRecords(p.topic))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if a.acked >= a.delivered {
		a.delivered = first.Offset
		a.acked = first.Offset
	}
	for _, r := range fetched.Records {
		a.next = kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}
		if r.Attrs.IsControl() {
			a.marker = r
		} else {
			a.marker = nil
			a.delivered = r.Offset + 1
			records = append(records, record{r, a})
		}
	}
	m.passMarker(a)
	return records, nil
}

// ack marks offsets for the next commit, unless their assignment has ended.
func (m *member) ack(_ context.Context, records []record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range slices.Backward(records) {
		if a := r.assignment; r.Offset >= a.acked && m.assignments[partition{r.Topic, r.Partition}] == a {
			a.acked = r.Offset + 1
			m.consumer.MarkCommitRecords(r.Record)
			m.passMarker(a)
		}
	}
	return nil
}

// passMarker commits past a final transaction marker, whose deletion would look like a loss.
// The caller holds mu.
func (m *member) passMarker(a *assignment) {
	if a.marker != nil && a.acked >= a.delivered {
		m.consumer.MarkCommitRecords(a.marker)
		a.marker = nil
	}
}

func (m *member) revoked(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
	ctx, cancel := context.WithTimeout(ctx, revokeWait+broker.StopTimeout)
	defer cancel()
	for start := time.Now(); m.unacknowledged(partitions) && time.Since(start) < revokeWait; {
		time.Sleep(5 * time.Millisecond)
	}
	m.lost(ctx, client, partitions)
	_ = client.CommitMarkedOffsets(ctx) // on failure the next owner receives duplicates
}

func (m *member) unacknowledged(partitions map[string][]int32) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, a := range m.assignments {
		if a.acked < a.delivered && slices.Contains(partitions[p.topic], p.index) {
			return true
		}
	}
	return false
}

func (m *member) lost(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for topic, indexes := range partitions {
		for _, index := range indexes {
			p := partition{topic, index}
			if a := m.assignments[p]; a != nil {
				m.watch.noteLeft(p, a.next)
			}
			delete(m.assignments, p)
		}
	}
}
