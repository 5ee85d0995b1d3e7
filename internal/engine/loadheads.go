package engine

import (
	"context"
	"time"

	"github.com/capbus/gocap/storage"
)

// headsFor is how long the heads of one queue may wait while those of others are read one by one.
const headsFor = 5 * time.Millisecond

// LoadHeads implements storage.HeadLoader for any member, and answers at least the first query. If the member has
// to read the queues one by one, it goes on for a few milliseconds, or for patience if that is longer.
func (lease *Lease) LoadHeads(
	ctx context.Context, queries []storage.HeadQuery, maxBytes int, patience time.Duration,
) (heads [][]storage.Head, recs []*storage.Record, err error) {
	defer lease.watchdog.Enter(ctx, "reading rows with a key")()
	if loader, ok := lease.Member.(storage.HeadLoader); ok {
		if heads, recs, err = loader.LoadHeads(ctx, queries, maxBytes); err != nil || len(heads) > 0 {
			return heads, recs, err
		}
	}
	begun := time.Now()
	for i, q := range queries {
		if i > 0 && time.Since(begun) >= max(headsFor, patience) {
			break
		}
		found, err := lease.Member.Heads(ctx, q)
		if err != nil {
			return nil, nil, err
		}
		heads = append(heads, found)
	}
	return heads, nil, nil
}

// fewLookups is the most pairs of a subscription and a key for which KeyHeads asks the member.
const fewLookups = 400

// KeyHeads returns the first unfinished row of some keys in each of some subscriptions, in the version of the lease. It
// prefers the member to the storage: during a backup, the index keeps the finished rows of a busy key, and only the member
// can skip them.
func (lease *Lease) KeyHeads(ctx context.Context, q storage.KeyHeadQuery) ([]storage.KeyHead, error) {
	defer lease.watchdog.Enter(ctx, "reading the keys of sibling subscriptions")()
	if loader, ok := lease.Member.(storage.HeadLoader); ok && len(q.Subscribers)*len(q.Keys) <= fewLookups {
		if heads, answered, err := loadKeyHeads(ctx, loader, q); err != nil || answered {
			return heads, err
		}
	}
	q.Version = lease.Version()
	return lease.renewer.store.KeyHeads(ctx, q)
}

func loadKeyHeads(ctx context.Context, loader storage.HeadLoader, q storage.KeyHeadQuery) (all []storage.KeyHead, answered bool, _ error) {
	queries := make([]storage.HeadQuery, len(q.Subscribers))
	for i, subscriber := range q.Subscribers {
		queries[i] = storage.HeadQuery{Group: q.Group, Subscriber: subscriber, Keys: q.Keys}
	}
	const noRecords = 0 // bytes
	found, _, err := loader.LoadHeads(ctx, queries, noRecords)
	for i, heads := range found {
		for _, h := range heads {
			all = append(all, storage.KeyHead{Subscriber: q.Subscribers[i], Key: h.Key, ID: h.ID, Seq: h.Seq})
		}
	}
	return all, len(found) == len(queries), err
}

// NewestReceived returns the last page of the inbox without content, the newest row first. It has rows of all versions.
func (lease *Lease) NewestReceived(ctx context.Context) ([]*storage.Row, error) {
	defer lease.watchdog.Enter(ctx, "reading the newest rows")()
	page, err := lease.renewer.store.List(ctx, storage.Filter{Box: storage.Inbox}, storage.Page{Limit: storage.MaxPage})
	return page.Rows, err
}
