package nats

import (
	"context"
	"fmt"
	"sync"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// reserve keeps half of a limited stream for subjects that have a consumer. Other messages are
// never trimmed, so they would fill the stream and stop all topics.
type reserve struct {
	mu       sync.Mutex
	read     time.Time
	reading  chan struct{} // closed when the current reading has ended; nil without one
	subjects []string      // of the stream; nil while its consumers are unknown
	filters  []string      // of its consumers
	room     int64         // bytes below the reserve
	sending  int64         // bytes of the sends in flight, which the stream's size may not include yet
	reached  bool          // room was too small at the last reading
	held     string        // the subject of a message that was refused
}

// isLimited reports whether a stream has a size, and only trim makes room in it.
func isLimited(cfg jetstream.StreamConfig) bool {
	return cfg.Metadata[metadataID] != "" && cfg.MaxBytes > 0 && cfg.MaxAge == 0 && cfg.Discard == jetstream.DiscardNew
}

// refreshReserve reads the size of a limited stream once in a RefreshInterval, and its consumers if
// the messages reach the reserve. If that fails, nothing is held back. The messages count as in flight
// until the caller calls sent.
func (t *Transport) refreshReserve(ctx context.Context, js jetstream.JetStream, msgs []*transport.Message) (sent func()) {
	if !t.limited.Load() {
		return func() {}
	}
	var size int64
	for _, m := range msgs {
		size += t.storedSize(m)
	}
	r := &t.reserve
	if others, due := r.beginSend(ctx, size, t.cfg.RefreshInterval); due {
		t.readReserve(ctx, js, size, others)
	}
	return func() { r.endSend(size) }
}

// recordOverhead is what JetStream's file store adds to the subject, headers and body of a message.
const recordOverhead = 34

// storedSize estimates what a message adds to the size of the stream. For a small message, that is mostly not its body.
func (t *Transport) storedSize(m *transport.Message) int64 {
	headers := len("NATS/1.0\r\n\r\n") + broker.HeaderBytes(broker.Headers(m), len(": \r\n"))
	if m.Headers[transport.HeaderKey] != "" { // it may be sent in a key run
		headers += batchHeaderBytes
	}
	return int64(recordOverhead + len(t.subject(m.Topic)) + headers + len(m.Body))
}

// readReserve is the reading for a send of the given size, beside others with that many bytes.
func (t *Transport) readReserve(ctx context.Context, js jetstream.JetStream, size, others int64) {
	r := &t.reserve
	defer r.endReading()
	ctx, cancel := context.WithTimeout(ctx, broker.StopTimeout)
	defer cancel()
	stream, err := t.ensureStream(ctx, js)
	if err != nil {
		return
	}
	info := stream.CachedInfo()
	room := info.Config.MaxBytes/2 - int64(info.State.Bytes) - others //nolint:gosec // a size
	reached := room < size+others
	var subjects, filters []string
	if reached {
		if filters, err = t.durableFilters(ctx, js); err == nil {
			subjects = info.Config.Subjects
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.subjects = subjects
	r.filters = filters
	r.room = room
	r.reached = reached
	if !r.refuses(r.held) {
		r.held = ""
	}
}

// beginSend returns the bytes of the other sends in flight, and whether the caller must read the stream. It
// first waits for another reading, without whose result the caller's messages could fill the stream.
func (r *reserve) beginSend(ctx context.Context, size int64, interval time.Duration) (others int64, due bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.reading != nil && ctx.Err() == nil {
		ended := r.reading
		r.mu.Unlock()
		select {
		case <-ended:
		case <-ctx.Done():
		}
		r.mu.Lock()
	}
	others, r.sending = r.sending, r.sending+size
	due = ctx.Err() == nil && (time.Since(r.read) >= interval || !r.reached && r.room < r.sending)
	if due {
		r.reading = make(chan struct{})
		r.reached = true
	}
	return others, due
}

func (r *reserve) endSend(size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sending -= size
}

func (r *reserve) endReading() {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.reading)
	r.read = time.Now()
	r.reading = nil
}

func (t *Transport) durableFilters(ctx context.Context, js jetstream.JetStream) (filters []string, _ error) {
	err := t.try(ctx, featureReserve, func(ctx context.Context) error {
		consumers, err := allConsumers(ctx, js, t.cfg.Stream)
		for _, c := range consumers {
			if c.Config.Durable != "" {
				filters = append(filters, filtersOf(c)...)
			}
		}
		return err
	})
	return filters, err
}

func (r *reserve) refuses(subject string) bool {
	return r.room < 0 && overlapsAny(r.subjects, subject) && !overlapsAny(r.filters, subject)
}

// admit returns an error if a message must wait in the outbox. The caller will add up to extra bytes to it.
func (t *Transport) admit(msg *natsgo.Msg, extra int) error {
	if !t.limited.Load() {
		return nil
	}
	r := &t.reserve
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refuses(msg.Subject) {
		r.held = msg.Subject
		return fmt.Errorf("nats: stream %s %s", t.cfg.Stream, heldBack(r.held))
	}
	r.room -= int64(msg.Size() + extra + recordOverhead)
	return nil
}

func (r *reserve) heldSubject() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.held
}

func heldBack(subject string) string {
	return "is half full and no group reads " + subject + ", so its messages wait in the outbox; subscribe to it, purge it or raise max_bytes"
}
