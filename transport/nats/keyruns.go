package nats

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// The headers of an atomic batch. The server stores them with the messages.
const (
	headerBatchID       = "Nats-Batch-Id"
	headerBatchSequence = "Nats-Batch-Sequence"
	headerBatchCommit   = "Nats-Batch-Commit"
)

const (
	// batchAPILevel is that of version 2.15. With one replica, 2.12 and early releases of 2.14 skip
	// a message that they cannot store, and still confirm the whole batch.
	batchAPILevel = 5
	// metadataAPILevel is added to a stream's metadata by the server that describes it.
	metadataAPILevel = "_nats.level"
	// maxUnbatched bounds the memory of an unbatchedSet.
	maxUnbatched = 10 * maxBatch
	// maxBatch is the server's default limit on the messages of a batch.
	maxBatch = 1000
	// batchHeaderBytes is an upper bound for what a batch adds to a message.
	batchHeaderBytes = 100
)

var errBatchRefused = errors.New("the stream has not stored the whole batch")

// KeyRunLimit implements transport.KeyRunLimiter.
func (t *Transport) KeyRunLimit(first *transport.Message) int {
	if t.batchFailed.Active() || !t.allowsBatches(t.subject(first.Topic)) || t.unbatched.containsAny([]*transport.Message{first}) {
		return 1
	}
	return maxBatch
}

// sendInOrder stores the first messages as an atomic batch, if that is allowed and faster. It returns
// no results for a batch that the stream has not confirmed: sending the messages one by one
// stores those that fit, and finds the one at fault.
//
// Expected sequences would be unsafe: another publisher's message can take the number of a refused one.
func (t *Transport) sendInOrder(ctx context.Context, conn *natsgo.Conn, msgs []*transport.Message) []error {
	if t.KeyRunLimit(msgs[0]) == 1 || t.unbatched.containsAny(msgs) || !t.batchSavesTime(ctx, conn, broker.LongestKeyRun(msgs)) {
		return nil
	}
	var batch []*natsgo.Msg
	for _, m := range msgs[:min(len(msgs), maxBatch)] {
		msg, err := t.encode(m)
		if err != nil || int64(msg.Size()+batchHeaderBytes) > t.conn.maxPayload.Load() || t.admit(msg, batchHeaderBytes) != nil {
			break
		}
		batch = append(batch, msg)
	}
	if len(batch) == 0 {
		return nil
	}
	err := t.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error { return t.publishBatch(ctx, js.Conn(), batch) })
	if err != nil {
		t.batchFailed.Start(t.cfg.RefreshInterval)
		t.unbatched.add(msgs[:len(batch)])
		return nil
	}
	return make([]error, len(batch))
}

// allowsBatches reports whether a subject belongs to a stream that is known to be safe for batches.
func (t *Transport) allowsBatches(subject string) bool {
	for _, part := range t.streams() {
		if cfg := part.streamConfig.Load(); cfg != nil && safeForBatches(cfg) && overlapsAny(cfg.Subjects, subject) {
			return true
		}
	}
	return false
}

// safeForBatches excludes a stream that republishes: the copies keep the batch's headers, for which
// another stream would drop them.
func safeForBatches(cfg *jetstream.StreamConfig) bool {
	level, err := strconv.Atoi(cfg.Metadata[metadataAPILevel])
	return err == nil && level >= batchAPILevel && cfg.AllowAtomicPublish && cfg.RePublish == nil
}

// unbatchedSet has the messages of failed batches, which are retried one by one. A nearly full server
// before 2.15.4 stores the start of a batch without confirming it, so each retry would fill it with the same messages.
type unbatchedSet struct {
	mu  sync.Mutex
	ids map[string]bool
}

func (s *unbatchedSet) add(msgs []*transport.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil || len(s.ids) >= maxUnbatched {
		s.ids = map[string]bool{}
	}
	for _, m := range msgs {
		s.ids[strings.Clone(m.ID)] = true // the id may share its memory with all the headers
	}
}

func (s *unbatchedSet) containsAny(msgs []*transport.Message) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(msgs, func(m *transport.Message) bool { return s.ids[m.ID] })
}

// publishBatch asks for a reply only to the last message. If an earlier one is refused or lost,
// the server finds a gap in the sequence and discards the batch.
func (t *Transport) publishBatch(ctx context.Context, conn *natsgo.Conn, batch []*natsgo.Msg) error {
	id, last := rand.Text(), batch[len(batch)-1]
	ctx, stop := t.conn.denials.watch(ctx, func(refusal string) bool { return strings.Contains(refusal, strconv.Quote(last.Subject)) })
	defer stop()
	for i, msg := range batch {
		msg.Header.Set(headerBatchID, id)
		msg.Header.Set(headerBatchSequence, strconv.Itoa(i+1))
	}
	last.Header.Set(headerBatchCommit, "1")
	for _, msg := range batch[:len(batch)-1] {
		if err := ctx.Err(); err != nil { // on a slow link, publishing blocks
			return err
		}
		if err := conn.PublishMsg(msg); err != nil {
			return err
		}
	}
	return broker.Within(ctx, func(ctx context.Context) error {
		reply, err := conn.RequestMsgWithContext(ctx, last)
		if err != nil {
			return err
		}
		var ack struct {
			Error *jetstream.APIError `json:"error"`
			Batch string              `json:"batch"`
			Count int                 `json:"count"`
		}
		if json.Unmarshal(reply.Data, &ack) != nil || ack.Error != nil || ack.Batch != id || ack.Count != len(batch) {
			return errBatchRefused
		}
		return nil
	})
}
