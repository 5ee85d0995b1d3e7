package mongodb

import (
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/storage"
)

// rowsPerKey is how many messages KeyHeads expects of each key, in all subscriptions together. After a long queue, it
// expects further ones, and reads less before it passes each.
const rowsPerKey, rowsPerKeyInBacklog = 8, 2

// KeyHeads implements storage.Inspector. The server skips through the index between the pairs that exist. Where long
// queues use up the limit of that query, their subscription is read by itself.
func (s *Store) KeyHeads(ctx context.Context, q storage.KeyHeadQuery) ([]storage.KeyHead, error) {
	return call(ctx, s, "read the heads of keys", func(ctx context.Context) (heads []storage.KeyHead, _ error) {
		inbox, _ := s.box(storage.Inbox)
		keys := mapped(q.Keys, toText)
		limit := rowsPerKey * len(keys)
		queueOf := func(subscriber string) string { return joined(q.Version, q.Group, subscriber) }
		for rest := q.Subscribers; len(rest) > 0 && len(keys) > 0; {
			docs, err := find[message](ctx, inbox.snapshot, bson.M{"ordered": in(mapped(rest, queueOf)), "key": in(keys)},
				options.Find().SetHint(indexOrdered).SetSort(fields("ordered", "key", "seq")).SetProjection(fields("subscriber", "key", "seq")).SetLimit(int64(limit)))
			if err != nil {
				return nil, err
			}
			if len(docs) < limit {
				return append(heads, keyHeads(docs)...), nil
			}
			crowded := docs[limit-1].Subscriber
			first, err := inbox.headsOf(ctx, queueOf(crowded), keys, 1)
			if err != nil {
				return nil, err
			}
			for _, d := range first {
				d.Subscriber = crowded
			}
			docs = slices.DeleteFunc(docs, func(d *message) bool { return d.Subscriber == crowded })
			heads = append(heads, keyHeads(append(docs, first...))...)
			limit = rowsPerKeyInBacklog * len(keys)
			rest = rest[slices.Index(rest, crowded)+1:]
		}
		return heads, nil
	})
}

// keyHeads takes messages in the order of the index.
func keyHeads(docs []*message) []storage.KeyHead {
	docs = slices.CompactFunc(docs, func(a, b *message) bool { return a.Subscriber == b.Subscriber && a.Key == b.Key })
	return mapped(docs, func(d *message) storage.KeyHead {
		return storage.KeyHead{Subscriber: d.Subscriber, Key: fromText(d.Key), ID: d.ID, Seq: seqOf(d.Seq)}
	})
}
