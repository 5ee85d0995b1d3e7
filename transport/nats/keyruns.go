package nats

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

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
	// batchAPILevel is that of version 2.12, the first with atomic batches.
	batchAPILevel = 2
	// maxBatch is the server's default limit on the messages of a batch.
	maxBatch = 1000
	// batchHeaderBytes is an upper bound for what a batch adds to a message.
	batchHeaderBytes = 100
)

var errBatchRefused = errors.New("the stream has not stored the whole batch")

// sendInOrder stores the first messages as an atomic batch, if their stream allows that. It returns
// no results for a batch that the stream has not confirmed: sending the messages one by one
// stores those that fit, and finds the one at fault.
func (t *Transport) sendInOrder(ctx context.Context, msgs []*transport.Message) []error {
	if t.batchFailed.Active() || !t.allowsBatches(t.subject(msgs[0].Topic)) {
		return nil
	}
	var batch []*natsgo.Msg
	for _, m := range msgs[:min(len(msgs), maxBatch)] {
		msg, err := t.encode(m)
		if err != nil || int64(msg.Size()+batchHeaderBytes) > t.conn.maxPayload.Load() || t.admit(msg) != nil {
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
		return nil
	}
	return make([]error, len(batch))
}

// allowsBatches reports whether a subject belongs to a stream that is known to have allow_atomic.
// An older server would ignore the headers, and store each message by itself.
func (t *Transport) allowsBatches(subject string) bool {
	for _, part := range t.streams() {
		if cfg := part.streamConfig.Load(); cfg != nil && cfg.AllowAtomicPublish && overlapsAny(cfg.Subjects, subject) {
			return true
		}
	}
	return false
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
