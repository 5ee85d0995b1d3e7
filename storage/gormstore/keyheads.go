package gormstore

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// The index of keys begins with the subscriber, so KeyHeads looks each key up in each subscription. If there are many
// subscriptions, reading their entries is quicker while each has few. So a key costs at most entriesPerLookup entries in a
// subscription, apart from one scan that finds a backlog.
const (
	fewSubscribers   = 16
	fewLookups       = 400
	entriesPerLookup = 4
	// A scan reads at most this many entries, and some more for each key.
	scannedEntries, scannedPerKey = 4096, 16
)

// KeyHeads implements storage.Inspector.
func (s *Store) KeyHeads(ctx context.Context, q storage.KeyHeadQuery) ([]storage.KeyHead, error) {
	heads, err := inspect(ctx, s, storage.Inbox, 1, func() (heads []storage.KeyHead, err error) {
		part := q
		for part.Keys = range slices.Chunk(q.Keys, dialect.MaxRows) {
			if err := s.keyHeads(ctx, part, &heads); err != nil {
				return nil, err
			}
		}
		return heads, nil
	})
	if err != nil {
		return nil, fmt.Errorf("gormstore: read the heads of keys: %w", err)
	}
	return heads, nil
}

func (s *Store) keyHeads(ctx context.Context, q storage.KeyHeadQuery, into *[]storage.KeyHead) error {
	worthALookup := entriesPerLookup * len(q.Keys) // the entries of one subscription
	for len(q.Subscribers) > fewSubscribers && len(q.Subscribers)*len(q.Keys) > fewLookups {
		most := min(worthALookup*len(q.Subscribers), scannedEntries+scannedPerKey*len(q.Keys))
		last, complete, err := s.scanForKeys(ctx, q, most, into)
		if err != nil || complete {
			return err
		}
		passed, _ := slices.BinarySearch(q.Subscribers, last)
		q.Subscribers = q.Subscribers[passed:]
		if passed*worthALookup < most {
			break
		}
	}
	part := q
	for part.Subscribers = range slices.Chunk(q.Subscribers, dialect.MaxRows) {
		if err := s.lookUpKeys(ctx, part, into); err != nil {
			return err
		}
	}
	return nil
}

// scanForKeys adds the heads that one scan finds. Unless that is complete, it leaves out those of the last subscriber.
func (s *Store) scanForKeys(ctx context.Context, q storage.KeyHeadQuery, most int, into *[]storage.KeyHead) (last string, complete bool, _ error) {
	err := s.operatorSQL(storage.Inbox).ScanForKeys(q, most).Each(ctx, s.reads, func(rows *sql.Rows) error {
		var scanned int
		var lastScanned, subscriber, key, id sql.RawBytes
		var seq sql.NullInt64
		err := rows.Scan(&scanned, &lastScanned, &subscriber, &key, &seq, &id)
		last = string(lastScanned)
		complete = scanned < most
		head := storage.KeyHead{Subscriber: string(subscriber), Key: string(key), Seq: seq.Int64}
		copy(head.ID[:], id)
		if _, isWanted := slices.BinarySearch(q.Subscribers, head.Subscriber); seq.Valid && isWanted && (complete || head.Subscriber != last) {
			*into = append(*into, head)
		}
		return err
	})
	return last, complete, err
}

func (s *Store) lookUpKeys(ctx context.Context, q storage.KeyHeadQuery, into *[]storage.KeyHead) error {
	if d, ok := s.d.(dialect.KeyHeadFinder); ok {
		return d.KeyHeads(q).Each(ctx, s.reads, func(rows *sql.Rows) error {
			var head storage.KeyHead
			var id sql.RawBytes
			err := rows.Scan(&head.Subscriber, &head.Key, &head.Seq, &id)
			copy(head.ID[:], id)
			*into = append(*into, head)
			return err
		})
	}
	queries := make([]storage.HeadQuery, len(q.Subscribers))
	for i, subscriber := range q.Subscribers {
		queries[i] = storage.HeadQuery{Group: q.Group, Subscriber: subscriber, Keys: q.Keys}
	}
	d, _ := s.d.(dialect.HeadLoader)
	found, _, err := d.LoadHeads(ctx, s.reads, dialect.HeadLoad{Box: storage.Inbox, Version: q.Version, Queries: queries})
	for i, heads := range found {
		for _, h := range heads {
			*into = append(*into, storage.KeyHead{Subscriber: q.Subscribers[i], Key: h.Key, ID: h.ID, Seq: h.Seq})
		}
	}
	return err
}
