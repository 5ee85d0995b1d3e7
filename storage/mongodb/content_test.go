package mongodb_test

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

func TestLargeContentIsStoredWholeAndDeletedWithItsMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, s := t.Context(), newStore(t)
	in, out := join(t, s, storage.Inbox), join(t, s, storage.Outbox)
	recs := newRecords(4)
	large := recs[1]
	large.Owner, large.Headers, large.Body = out.Number(), make([]byte, 4<<20+1), make([]byte, 16<<20)
	_, _ = rand.Read(large.Headers)
	_, _ = rand.Read(large.Body)
	recs[2].Headers, recs[2].Body = large.Headers[1:], large.Body[:4<<20] // the largest without chunks
	if n, again := len(accept(t, in, recs)), len(accept(t, in, recs)); n != len(recs) || again != 0 {
		t.Errorf("%d records were accepted, and %d once more", n, again)
	}
	tx := begin(t, s)
	must(t, tx.Append(ctx, large))
	must(t, tx.Commit())
	wantDocuments(t, s, "cap_chunks", 12)

	wantWhole := func(got, want *storage.Record) {
		t.Helper()
		if got.ID != want.ID || !bytes.Equal(got.Headers, want.Headers) || !bytes.Equal(got.Body, want.Body) {
			t.Errorf("read %s with %d and %d bytes, want %s", got.ID, len(got.Headers), len(got.Body), want.ID)
		}
	}
	due, _, err := in.Due(ctx, storage.Query{Lanes: lanes()})
	must(t, err)
	for i, rec := range recs {
		wantWhole(due[i], rec)
	}
	listing, err := s.List(ctx, storage.Filter{Box: storage.Outbox}, storage.Page{Limit: 1, Content: true})
	must(t, err)
	wantWhole(listing.Rows[0].Record, large)

	settle(t, out, successes([]*storage.Record{large}, -1))
	wantDocuments(t, s, "cap_chunks", 6)
	settle(t, in, successes(recs, time.Millisecond))
	purged := 0
	testwait.Eventually(t, "the messages are purged", func() bool {
		n, err := s.Purge(ctx, storage.Purge{Box: storage.Inbox, Version: "v1", Limit: 10})
		must(t, err)
		purged += n
		return purged == len(recs)
	})
	wantDocuments(t, s, "cap_chunks", 0)
}

func TestMessageWithoutItsChunksCannotBeDecoded(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t)
	m, recs := join(t, s, storage.Inbox), newRecords(1)
	recs[0].Body = make([]byte, 5<<20)
	accept(t, m, recs)
	_, err := s.Database().Collection("cap_chunks").DeleteOne(t.Context(), bson.M{})
	must(t, err)
	due, _, err := m.Due(t.Context(), storage.Query{Lanes: lanes()})
	must(t, err)
	if len(due) != 1 || len(due[0].Headers) == 0 || json.Valid(due[0].Headers) {
		t.Errorf("read %d messages, or one with valid headers", len(due))
	}
}

func TestEraseDeletesOnlyTheChunksOfItsMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t)
	m, recs := join(t, s, storage.Inbox), newRecords(2)
	for _, rec := range recs {
		rec.Headers, rec.Body = make([]byte, 5<<20), make([]byte, 5<<20)
	}
	accept(t, m, recs)
	for i, rec := range recs {
		wantDocuments(t, s, "cap_chunks", int64(8-4*i))
		_, err := s.Control(t.Context(), storage.Erase, storage.Filter{Box: storage.Inbox, IDs: []storage.ID{rec.ID}}, time.Hour)
		must(t, err)
	}
	wantDocuments(t, s, "cap_chunks", 0)
	due, _, err := m.Due(t.Context(), storage.Query{Lanes: lanes()})
	must(t, err)
	if len(due) != 2 || !due[0].Withdrawn() || string(due[0].Body) != storage.ErasedContent {
		t.Errorf("read %d messages, or one that is not erased", len(due))
	}
}

func TestCompactingDeletesTheChunks(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t)
	m, recs := join(t, s, storage.Inbox), newRecords(2)
	for _, rec := range recs {
		rec.Body = make([]byte, 5<<20)
	}
	accept(t, m, recs)
	_, err := m.Settle(t.Context(), storage.Outcome{ID: recs[0].ID, Kind: storage.Succeed, After: time.Hour, Compact: true})
	must(t, err)
	wantDocuments(t, s, "cap_chunks", 2)
}
