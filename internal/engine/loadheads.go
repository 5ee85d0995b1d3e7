package engine

import (
	"context"
	"time"

	"github.com/capbus/gocap/storage"
)

// headsFor is how long the heads of one queue may wait while those of others are read one by one.
const headsFor = 5 * time.Millisecond

// LoadHeads implements storage.HeadLoader for any member, and answers at least the first query.
func (lease *Lease) LoadHeads(ctx context.Context, queries []storage.HeadQuery, maxBytes int) (heads [][]storage.Head, recs []*storage.Record, err error) {
	defer lease.watchdog.Enter(ctx, "reading rows with a key")()
	if loader, ok := lease.Member.(storage.HeadLoader); ok {
		if heads, recs, err = loader.LoadHeads(ctx, queries, maxBytes); err != nil || len(heads) > 0 {
			return heads, recs, err
		}
	}
	begun := time.Now()
	for _, q := range queries {
		found, err := lease.Member.Heads(ctx, q)
		if err != nil {
			return nil, nil, err
		}
		heads = append(heads, found)
		if time.Since(begun) >= headsFor {
			break
		}
	}
	return heads, nil, nil
}

// KeyHeads is storage.Inspector.KeyHeads in the version of the lease.
func (lease *Lease) KeyHeads(ctx context.Context, q storage.KeyHeadQuery) ([]storage.KeyHead, error) {
	defer lease.watchdog.Enter(ctx, "reading the keys of sibling subscriptions")()
	q.Version = lease.Version()
	return lease.renewer.store.KeyHeads(ctx, q)
}
