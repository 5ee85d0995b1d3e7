// Package publisherid gives an outbox the id by which receivers tell its messages from those of other publishers.
package publisherid

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/consumer/election"
	"github.com/capbus/gocap/storage"
)

// Length is that of an id.
const Length = 16

// The entry is a stored format. Its name is the id.
const kind = "publisher"

const (
	// timeout bounds Load.
	timeout = 20 * time.Second
	// claimLease is how long a process that has crashed while storing the id keeps the others waiting.
	claimLease = 5 * time.Second
)

// Load returns the id, and stores one at first. It returns "" if the metadata table is not accessible.
func Load(ctx context.Context, store storage.Metadata) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	id, err := read(ctx, store)
	if err == nil && id == "" {
		id, err = create(ctx, store)
	}
	switch {
	case errors.Is(err, storage.ErrNoMetadata):
		return "", nil
	case err != nil:
		return "", fmt.Errorf("read or store the id of the outbox: %w", err)
	}
	return id, nil
}

func read(ctx context.Context, store storage.Metadata) (string, error) {
	entries, err := store.Entries(ctx, storage.EntryQuery{Kind: kind, Limit: 1})
	if len(entries) == 0 {
		return "", err
	}
	return entries[0].Name, err
}

// create needs an election, because the storage has no conditional insert, and instances may start together.
func create(ctx context.Context, store storage.Metadata) (id string, _ error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	endOnError := func(_ context.Context, err error, _ time.Duration) {
		if errors.Is(err, storage.ErrNoMetadata) {
			end(err)
		}
	}
	err := election.Election{Store: store, Name: kind, Lease: claimLease, Report: endOnError}.Run(ctx, func(ctx context.Context) (err error) {
		if id, err = read(ctx, store); err != nil || id != "" {
			return err
		}
		id = rand.Text()[:Length]
		return store.PutEntry(ctx, storage.Entry{Kind: kind, Name: id, Value: []byte("{}")}, 0)
	})
	return id, err
}
