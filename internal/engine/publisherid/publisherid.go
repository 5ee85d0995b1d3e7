// Package publisherid gives an outbox the id by which receivers tell its messages from those of other publishers.
package publisherid

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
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
	claimLease   = 5 * time.Second
	claimKind    = "publisher-claim"
	maxClaims    = 1000
	pollInterval = 20 * time.Millisecond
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

// create lets one of the instances that start together store the id, although the storage has no conditional insert.
// An instance stores it only if it has written a claim, and has then seen no other. Of several claims, the lowest stays.
func create(ctx context.Context, store storage.Metadata) (string, error) {
	own := rand.Text()[:Length]
	for claiming := true; ; backoff.Sleep(ctx, pollInterval) {
		if claiming {
			if err := store.PutEntry(ctx, storage.Entry{Kind: claimKind, Name: own, Value: []byte("{}")}, claimLease); err != nil {
				return "", err
			}
		}
		rival, err := lowestRival(ctx, store, own)
		if err != nil {
			return "", err
		}
		if id, err := read(ctx, store); err != nil || id != "" {
			return id, err
		}
		switch {
		case rival == "" && claiming:
			return own, store.PutEntry(ctx, storage.Entry{Kind: kind, Name: own, Value: []byte("{}")}, 0)
		case rival == "":
			claiming = true
		case rival < own && claiming:
			claiming = false
			err = store.DeleteEntry(ctx, claimKind, own)
		}
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return "", err
		}
	}
}

// lowestRival returns "" if there is no other claim.
func lowestRival(ctx context.Context, store storage.Metadata, own string) (name string, _ error) {
	claims, err := store.Entries(ctx, storage.EntryQuery{Kind: claimKind, Limit: maxClaims})
	for _, claim := range claims { // in descending order
		if claim.Name != own {
			name = claim.Name
		}
	}
	return name, err
}
