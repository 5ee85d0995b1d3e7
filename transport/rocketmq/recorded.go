package rocketmq

import (
	"context"
	"encoding/json"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A publisher may create a deleted topic again while its group is stopped. A receiver that ends therefore leaves
// in Source.Positions how long its queues were, and the next process reports one that has become shorter.

// recordLengths stores the length up to which the process has read each queue, by the queue's name.
func (m *member) recordLengths(ctx context.Context) {
	lengths := map[string]int64{}
	m.group.mu.Lock()
	for q, last := range m.group.lastRead {
		lengths[q.String()] = last.offset + 1
	}
	m.group.mu.Unlock()
	if m.src.Positions == nil || len(lengths) == 0 {
		return
	}
	encoded, _ := json.Marshal(lengths) // it has only strings and numbers
	if err := m.src.Positions.Write(ctx, encoded); err != nil {
		m.cfg.Logger.WarnContext(ctx, "the lengths of RocketMQ's queues were not recorded in the database", slog.String("group", m.src.Group), slog.Any("err", err))
	}
}

// reportShorterQueues compares the queues with the record. A broker that does not answer is left out.
func (t *Transport) reportShorterQueues(ctx context.Context, src transport.Source) error {
	if src.Positions == nil {
		return nil
	}
	stored, err := src.Positions.Read(ctx)
	if err != nil || len(stored) == 0 {
		return err
	}
	var lengths map[string]int64
	if err := json.Unmarshal(stored, &lengths); err != nil {
		return err
	}
	for _, topic := range t.sourceTopics(src) {
		positions, _ := t.positions(ctx, t.consumerGroup(src.Group), topic)
		if slices.ContainsFunc(positions, func(p position) bool { return p.end < lengths[p.queue.String()] }) {
			t.reportLostTopic(ctx, src, topic)
			return src.Positions.Write(ctx, []byte("{}")) // the next process does not report it again
		}
	}
	return nil
}

func (t *Transport) reportLostTopic(ctx context.Context, src transport.Source, topic string) {
	t.auditor.Lost(ctx, "RocketMQ has lost topic %s or its newest messages, which group %s may not have read; %s", topic, src.Group, broker.ResendAdvice)
}
