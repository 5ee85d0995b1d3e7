package kafka

import (
	"context"
	"maps"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// franz-go finds a truncation only if it reads on from a position that the log has lost. But a power failure also
// ends the group's session, and takes back its last commits. The group then starts again at an older commit, which
// is valid. So the watch asks the broker whether the log still has the positions that the group has left.

const truncatedLog = "Kafka truncated partition %d of topic %s, and has lost its latest records"

// noteLeft records a position that the group has reached, and may not continue from.
func (w *groupWatch) noteLeft(p partition, at kgo.EpochOffset) {
	if at.Epoch < 0 || at.Offset <= 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, waits := w.left[p]; !waits { // a later position may already be one in the truncated log
		w.left[p] = at
	}
}

// checkLeft reports the positions that their logs have lost. One whose leader does not answer waits for the next check.
func (w *groupWatch) checkLeft(ctx context.Context, topics []topicInfo) {
	readable := map[string]bool{}
	for _, topic := range topics {
		readable[topic.name] = topic.readable()
	}
	w.mu.Lock()
	left := maps.Clone(w.left)
	w.mu.Unlock()
	var request kadm.OffsetForLeaderEpochRequest
	for p, at := range left {
		if readable[p.topic] {
			request.Add(p.topic, p.index, at.Epoch)
		}
	}
	if len(request) == 0 {
		return
	}
	ends, _ := w.transport.admin().OffsetForLeaderEpoch(ctx, request)
	for p, at := range left {
		end, answered := ends[p.topic][p.index]
		if !answered || end.Err != nil {
			continue
		}
		if end.EndOffset >= 0 && end.EndOffset < at.Offset {
			w.transport.auditor.Lost(ctx, truncatedLog, p.index, p.topic)
		}
		w.mu.Lock()
		delete(w.left, p)
		w.mu.Unlock()
	}
}

// forgetLeftLocked drops the positions in a topic that was deleted.
func (w *groupWatch) forgetLeftLocked(topic string) {
	maps.DeleteFunc(w.left, func(p partition, _ kgo.EpochOffset) bool { return p.topic == topic })
}
