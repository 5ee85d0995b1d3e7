package cost

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	version = "v1"
	group   = "service"
	// small and large are the backlogs that a test compares.
	small, large = 5000, 20_000
	// batch is how many rows a test stores at once.
	batch = 1000
)

// row describes a stored message.
type row struct {
	topic   string // and the name of its subscription
	key     string
	body    string
	delayed bool                // in the outbox
	fault   string              // see storage.Record
	outcome storage.OutcomeKind // of its first attempt; zero if it has had none
}

// rows returns the nth row of a backlog.
type rows func(n int) row

func sibling(n int) string { return fmt.Sprint("sibling.", n) }

func key(n int) string { return fmt.Sprintf("%08x", uint32(n)*2654435761) } //nolint:gosec // it spreads the keys

// keyOrNone gives every second row a key of its own.
func keyOrNone(n int) string {
	if n%2 == 0 {
		return ""
	}
	return key(n)
}

func (r row) record() *storage.Record {
	rec := &storage.Record{ID: ids.New(), Version: version, Topic: r.topic, Body: fmt.Appendf(nil, "%q", r.body)}
	headers := map[string]string{}
	if r.key != "" {
		headers[transport.HeaderKey] = r.key
		rec.Key = wire.ScopedKey(r.key, "publisher", "")
	}
	rec.Headers = wire.EncodeHeaders(headers)
	if r.delayed {
		rec.Delay = 24 * time.Hour
		return rec
	}
	rec.Group = group
	rec.Subscriber = r.topic
	rec.MessageID = rec.ID.String()
	rec.Shared = r.outcome == 0
	rec.Fault = r.fault
	rec.FaultExpires = 24 * time.Hour
	rec.FaultHold = r.topic == ledger
	return rec
}

// add stores the rows from one number up to another, as an instance that then stops.
func (describe rows) add(t *testing.T, store storage.Storage, from, to int) {
	t.Helper()
	member := join(t, store, storage.Inbox)
	for ; from < to; from += batch {
		var received, delayed []*storage.Record
		var outcomes []storage.Outcome
		for n := from; n < min(from+batch, to); n++ {
			r := describe(n)
			rec := r.record()
			if r.delayed {
				delayed = append(delayed, rec)
				continue
			}
			received = append(received, rec)
			if r.outcome != 0 {
				outcomes = append(outcomes, storage.Outcome{ID: rec.ID, Kind: r.outcome, Attempt: 1, After: 24 * time.Hour, Error: "not now"})
			}
		}
		_, err := member.Accept(t.Context(), received...)
		harness.Must(t, err)
		settle(t, member, outcomes)
		appendAll(t, store, delayed)
	}
	harness.Must(t, member.Leave(t.Context()))
}

func join(t *testing.T, store storage.Storage, box storage.Box) storage.Member {
	t.Helper()
	member, err := store.Join(t.Context(), storage.Instance{Box: box, Version: version, Lease: time.Hour})
	harness.Must(t, err)
	return member
}

func settle(t *testing.T, member storage.Member, outcomes []storage.Outcome) {
	t.Helper()
	for part := range slices.Chunk(outcomes, batch) {
		lost, err := member.Settle(t.Context(), part...)
		if err != nil || len(lost) > 0 {
			t.Fatalf("%d outcomes are not stored: %v", len(lost), err)
		}
	}
}

func appendAll(t *testing.T, store storage.Storage, recs []*storage.Record) {
	t.Helper()
	for part := range slices.Chunk(recs, batch) {
		tx, err := store.Begin(t.Context())
		harness.Must(t, err)
		harness.Must(t, tx.Append(t.Context(), part...))
		harness.Must(t, tx.Commit())
	}
}
