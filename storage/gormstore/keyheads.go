package gormstore

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// The index of keys begins with the subscriber. So KeyHeads either looks each key up in each subscription, or reads
// the entries of many subscriptions, which costs about a tenth of a lookup each.
const (
	// Up to this many subscriptions get lookups, if one statement can make them all, and otherwise up to the second.
	lookedUpTogether, lookedUpApart = 16, 2
	// fewLookups cost no more than the planning of a scan.
	fewLookups = 128
	// A scan reads this many entries, and some more for each key. It leaves the subscription in which it ends to lookups.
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
	var crowded []string
	for !s.prefersLookups(q) {
		last, complete, err := s.scanForKeys(ctx, q, into)
		if err != nil {
			return err
		}
		next, isWanted := slices.BinarySearch(q.Subscribers, last)
		switch {
		case complete:
			next = len(q.Subscribers)
		case isWanted:
			crowded = append(crowded, last)
			next++
		}
		q.Subscribers = q.Subscribers[next:]
	}
	q.Subscribers = append(crowded, q.Subscribers...)
	return s.lookUpKeys(ctx, q, into)
}

func (s *Store) prefersLookups(q storage.KeyHeadQuery) bool {
	if _, together := s.d.(dialect.HeadLoader); together {
		return len(q.Subscribers) <= lookedUpTogether || len(q.Subscribers)*len(q.Keys) <= fewLookups
	}
	return len(q.Subscribers) <= lookedUpApart
}

// scanForKeys adds the heads that one scan finds. Unless that is complete, it leaves out those of the last subscriber.
func (s *Store) scanForKeys(ctx context.Context, q storage.KeyHeadQuery, into *[]storage.KeyHead) (last string, complete bool, _ error) {
	most := scannedEntries + scannedPerKey*len(q.Keys)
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

func (s *Store) lookUpKeys(ctx context.Context, q storage.KeyHeadQuery, into *[]storage.KeyHead) (err error) {
	queries := make([]storage.HeadQuery, len(q.Subscribers))
	for i, subscriber := range q.Subscribers {
		queries[i] = storage.HeadQuery{Group: q.Group, Subscriber: subscriber, Keys: q.Keys}
	}
	found := make([][]dialect.Head, len(queries))
	if d, together := s.d.(dialect.HeadLoader); together && len(queries) > 0 {
		found, _, err = d.LoadHeads(ctx, s.reads, dialect.HeadLoad{Box: storage.Inbox, Version: q.Version, Queries: queries})
	} else {
		for i := 0; i < len(queries) && err == nil; i++ {
			found[i], err = s.d.Heads(ctx, s.reads, storage.Inbox, q.Version, queries[i])
		}
	}
	for i, heads := range found {
		for _, h := range heads {
			*into = append(*into, storage.KeyHead{Subscriber: q.Subscribers[i], Key: h.Key, ID: h.ID, Seq: h.Seq})
		}
	}
	return err
}
