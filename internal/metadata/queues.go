package metadata

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/capbus/gocap/storage"
)

// The kinds of a QueueNote. They are part of the stored format.
const (
	DeclaredTopics = "declared-topics" // the topics with which a queue was last declared, as a JSON array
	QueuePositions = "queue-positions" // see transport.Source.Positions
	SenderNotes    = "sender-note"     // see transport.SenderNote; Queue is its name, and it has no Destination
)

// QueueNote is a transport.Note about a group's queue on one broker.
type QueueNote struct {
	Store       storage.Metadata
	Kind        string
	Destination string // see transport.Traits
	Queue       string
}

// Name returns that of the entry.
func (n QueueNote) Name() string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(n.Destination+"\x00"+n.Queue)))
}

// Read implements transport.Note.
func (n QueueNote) Read(ctx context.Context) ([]byte, error) {
	found, err := n.Store.FindEntries(ctx, n.Kind, []string{n.Name()})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return found[0].Value, nil
}

// Write implements transport.Note.
func (n QueueNote) Write(ctx context.Context, value []byte) error {
	return n.Store.PutEntry(ctx, storage.Entry{Kind: n.Kind, Name: n.Name(), Value: value}, 0)
}
