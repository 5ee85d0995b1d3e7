package election

import (
	"context"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const noteName = "note"

// Note returns the value that the job's elected instance leaves for its successors.
func (e Election) Note() transport.Note {
	return note{store: e.Store, kind: e.kind("note"), timeout: e.Lease / 3}
}

// note implements transport.Note. It has a kind of its own, because every entry of the claims' kind is a rival.
type note struct {
	store   storage.Metadata
	kind    string
	timeout time.Duration
}

func (n note) Read(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	found, err := n.store.Entries(ctx, storage.EntryQuery{Kind: n.kind, Limit: 1})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return found[0].Value, nil
}

func (n note) Write(ctx context.Context, value []byte) error {
	ctx, cancel := context.WithTimeout(ctx, n.timeout)
	defer cancel()
	if len(value) == 0 {
		return n.store.DeleteEntry(ctx, n.kind, noteName)
	}
	return n.store.PutEntry(ctx, storage.Entry{Kind: n.kind, Name: noteName, Value: value}, 0)
}
