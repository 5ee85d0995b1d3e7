package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	commitInterval = 500 * time.Millisecond
	// revokeWait is how long a rebalance waits for fetched records to be acknowledged. The
	// next owner of the partition receives the others again.
	revokeWait = time.Second
	// maxRefreshFailures limits how long a missing leader or coordinator goes unreported.
	maxRefreshFailures = 4
)

type partition struct {
	topic string
	index int32
}

// assignment is one period in which a member owns a partition.
type assignment struct {
	id             string
	fetched, acked int64 // the offsets after the last such records
}

type record struct {
	*kgo.Record

	assignment *assignment
}

// member is the state of one Receive call.
type member struct {
	*Transport

	src        transport.Source
	consumer   *kgo.Client
	subscribed []string
	failures   int // consecutive ones, of refresh
	commitErr  atomic.Pointer[error]

	mu          sync.Mutex
	assignments map[partition]*assignment
	lastID      int
}

// Receive implements transport.Transport. It stays in the group during an outage, while
// franz-go reconnects.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	names, err := t.declare(ctx, src)
	if err == nil {
		m := &member{Transport: t, src: src, subscribed: names, assignments: map[partition]*assignment{}}
		err = classify(m.run(ctx, deliver))
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (m *member) run(ctx context.Context, deliver func(context.Context, []transport.Delivery)) (err error) {
	// franz-go would wait silently for a coordinator that never comes.
	if err := broker.Within(ctx, m.findCoordinator); err != nil {
		return fmt.Errorf("find the coordinator of group %s: %w", m.src.Group, err)
	}
	lifetime, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	m.consumer, err = m.cfg.newClient(
		kgo.WithContext(lifetime), kgo.ConsumerGroup(m.consumerGroup(m.src.Group)), kgo.ConsumeTopics(m.subscribed...),
		kgo.AutoCommitMarks(), kgo.AutoCommitInterval(commitInterval), kgo.AutoCommitCallback(m.committed),
		kgo.BlockRebalanceOnPoll(), kgo.OnPartitionsRevoked(m.revoked), kgo.OnPartitionsLost(m.lost),
	)
	if err != nil {
		return err
	}
	defer func() {
		abort() // otherwise Close waits for an unreachable broker
		m.consumer.Close()
	}()
	receiver := broker.Receiver[record]{
		Fetch: m.fetch, Decode: m.decode, Ack: m.ack, Release: m.leave,
		Log:      func(r record) string { return r.assignment.id },
		Maintain: m.refresh, MaintainInterval: m.cfg.RefreshInterval,
	}
	if m.cfg.Topic != "" {
		receiver.Patterns = (&patternReader{transport: m.Transport, group: m.src.Group}).read
	}
	return receiver.Run(ctx, m.src, deliver)
}

func (m *member) findCoordinator(ctx context.Context) error {
	return m.admin().FindGroupCoordinators(ctx, m.consumerGroup(m.src.Group)).Error()
}

func (m *member) fetch(ctx context.Context, limit int) ([]record, error) {
	fetches := m.consumer.PollRecords(ctx, limit)
	defer m.consumer.AllowRebalance()
	for _, failure := range fetches.Errors() {
		if err := m.fetchError(ctx, failure); err != nil {
			return nil, err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	records := make([]record, 0, fetches.NumRecords())
	for r := range fetches.RecordsAll() {
		a := m.assignments[partition{r.Topic, r.Partition}]
		if a == nil {
			m.lastID++
			a = &assignment{id: strconv.Itoa(m.lastID)}
			m.assignments[partition{r.Topic, r.Partition}] = a
		}
		a.fetched = r.Offset + 1
		records = append(records, record{r, a})
	}
	return records, nil
}

// fetchError returns nil if the client recovers by itself.
func (m *member) fetchError(ctx context.Context, failure kgo.FetchError) error {
	err := failure.Err
	if _, ok := errors.AsType[*kgo.ErrDataLoss](err); ok {
		m.auditor.Lost(ctx, "Kafka truncated partition %d of topic %s", failure.Partition, failure.Topic)
		return err // offsets that are already marked may now belong to other records
	}
	_, session := errors.AsType[*kgo.ErrGroupSession](err)
	_, network := errors.AsType[*net.OpError](err)
	if (session || network) && !needsOperator(err) {
		m.cfg.Logger.WarnContext(ctx, "Kafka group session interrupted; rejoining", slog.String("group", m.src.Group), slog.Any("err", err))
		return nil
	}
	if isDeleted(err) {
		m.forgetTopic(failure.Topic)
	}
	if errors.Is(err, kerr.UnknownTopicID) {
		m.auditor.Lost(ctx, "topic %s was deleted; records that group %s had not read are lost", failure.Topic, m.src.Group)
	}
	if failure.Topic != "" {
		return fmt.Errorf("topic %s: %w", failure.Topic, err)
	}
	return err
}

// ack marks offsets for the next commit, unless their partition has been revoked.
func (m *member) ack(_ context.Context, records []record) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range slices.Backward(records) {
		if a := r.assignment; r.Offset >= a.acked && m.assignments[partition{r.Topic, r.Partition}] == a {
			a.acked = r.Offset + 1
			m.consumer.MarkCommitRecords(r.Record)
		}
	}
	return nil
}

func (m *member) committed(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
	if err != nil {
		return // the next commit includes these offsets
	}
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); needsOperator(err) {
				m.commitErr.Store(&err)
			}
		}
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
		if a.acked < a.fetched && slices.Contains(partitions[p.topic], p.index) {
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
			delete(m.assignments, partition{topic, index})
		}
	}
}

// leave commits, by way of revoked, and hands the partitions to the other members.
func (m *member) leave(ctx context.Context, _ []record) {
	m.mu.Lock()
	clear(m.assignments)
	m.mu.Unlock()
	_ = m.consumer.LeaveGroupContext(ctx) // on failure the session times out
}

// refresh subscribes to new topics that match a wildcard, and checks for losses.
func (m *member) refresh(ctx context.Context) error {
	if err := m.commitErr.Load(); err != nil {
		return fmt.Errorf("commit offsets: %w", *err)
	}
	if m.Check(ctx) != nil {
		m.failures = 0
		return nil // Health reports an outage, and leaving the group would delay the recovery
	}
	names, err := m.sourceTopics(ctx, m.src)
	if err == nil {
		if !slices.Equal(names, m.subscribed) {
			m.subscribed = names
			m.consumer.AddConsumeTopics(names...)
		}
		err = m.detectLoss(ctx, m.src.Group, names)
	}
	if err == nil {
		m.failures = 0
	} else if m.failures++; needsOperator(err) || m.failures >= maxRefreshFailures {
		return err
	}
	return nil
}
