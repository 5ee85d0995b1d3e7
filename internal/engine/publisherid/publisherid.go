// Package publisherid gives an outbox the id by which receivers tell its messages from those of other publishers.
package publisherid

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/capbus/gocap/storage"
)

// Length is that of an id.
const Length = 16

// The entries are a stored format.
const (
	kind       = "publisher"        // the name is the id
	choiceKind = "publisher-choice" // the value is the id that the first instance has chosen
	choiceName = "id"
)

// timeout bounds Load.
const timeout = 20 * time.Second

// Load returns the id, and stores one at first. A new id is derived from the name of the service, so that the
// order of its keys survives a move to empty tables.
func Load(ctx context.Context, store storage.Metadata, service string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	entries, err := store.Entries(ctx, storage.EntryQuery{Kind: kind, Limit: 1})
	if err != nil {
		return "", fmt.Errorf("read the id of the outbox: %w", err)
	}
	if len(entries) > 0 {
		return entries[0].Name, nil
	}
	id, err := choose(ctx, store, fmt.Sprintf("%X", sha256.Sum256([]byte(service)))[:Length])
	if err == nil {
		err = store.PutEntry(ctx, storage.Entry{Kind: kind, Name: id, Value: []byte("{}")}, 0)
	}
	if err != nil {
		return "", fmt.Errorf("store the id of the outbox: %w", err)
	}
	return id, nil
}

// choose returns the proposal of the first instance that has made one.
func choose(ctx context.Context, store storage.Metadata, proposal string) (string, error) {
	for {
		first, err := store.SwapEntry(ctx, storage.Entry{Kind: choiceKind, Name: choiceName, Value: []byte(proposal)}, nil)
		if err != nil || first {
			return proposal, err
		}
		chosen, err := store.FindEntries(ctx, choiceKind, []string{choiceName})
		if err != nil {
			return "", err
		}
		if len(chosen) > 0 {
			return string(chosen[0].Value), nil
		}
	}
}
