package identity

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// An id can be published again once its row has left the outbox. Only Publish sets the time of a message, so a
// later time tells that from a redelivery, a resend or a replay.

// publishedAt returns the time of a message that has come straight from a bus, and reports false for any other.
func publishedAt(rec *storage.Record) (time.Time, bool) {
	if _, err := storage.ParseID(rec.MessageID); err != nil { // transports and shards give a time to some foreign messages
		return time.Time{}, false
	}
	headers, _ := wire.DecodeHeaders(rec.Headers) // an erased row has none
	at, err := time.Parse(time.RFC3339, headers[transport.HeaderSentTime])
	return at, err == nil && copiedTo(headers, rec.Body) == ""
}

// Scopes returns where the inbox may have the message of a record, beginning with the record's own scope.
type Scopes func(rec *storage.Record) []storage.InboxScope

// WithFailedRows returns those records from a bus whose id has a permanently failed or held row. It makes
// one query for each scope, so that many duplicates cost little.
func (r *Resolver) WithFailedRows(ctx context.Context, recs []*storage.Record, scopes Scopes) ([]*storage.Record, error) {
	asked := map[storage.InboxScope]map[string][]*storage.Record{}
	for _, rec := range recs {
		if _, fromBus := publishedAt(rec); !fromBus || rec.Fault != "" {
			continue
		}
		for _, scope := range scopes(rec) {
			if asked[scope] == nil {
				asked[scope] = map[string][]*storage.Record{}
			}
			asked[scope][rec.MessageID] = append(asked[scope][rec.MessageID], rec)
		}
	}
	failed := map[*storage.Record]bool{}
	for scope, byID := range asked {
		for part := range slices.Chunk(slices.Collect(maps.Keys(byID)), storage.MaxReceivedIDs) {
			found, err := r.findFailed(ctx, scope, part)
			if err != nil {
				return nil, fmt.Errorf("look for failed messages among duplicates: %w", err)
			}
			for _, id := range found {
				for _, rec := range byID[id] {
					failed[rec] = true
				}
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(recs), func(rec *storage.Record) bool { return !failed[rec] }), nil
}

func (r *Resolver) findFailed(ctx context.Context, scope storage.InboxScope, messageIDs []string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	return r.Storage.FindFailed(ctx, scope, messageIDs)
}

// Superseded returns the permanently failed row of an earlier publication that a record of WithFailedRows
// replaces. It returns nil if the record is a duplicate, as it is if any row of its message may have an effect.
func (r *Resolver) Superseded(ctx context.Context, rec *storage.Record, scopes Scopes) (failed *storage.Row, _ error) {
	published, _ := publishedAt(rec)
	for _, scope := range scopes(rec) {
		there := *rec
		there.Version = scope.Version
		there.Subscriber = scope.Subscriber
		known, err := r.rowOf(ctx, &there)
		if err != nil {
			return nil, err
		}
		if known == nil {
			continue
		}
		before, fromBus := publishedAt(known.Record)
		if known.State() != storage.StateFailed || !fromBus || !published.After(before) || givenUpSince(known, published) {
			return nil, nil
		}
		if failed == nil {
			failed = known
		}
	}
	return failed, nil
}

// Unfinished reports whether the inbox has an unfinished row for the message and subscriber of a record.
func (r *Resolver) Unfinished(ctx context.Context, rec *storage.Record) (bool, error) {
	known, err := r.rowOf(ctx, rec)
	return known != nil && !known.Final, err
}

// clockTolerance is how far a publisher's clock may be behind the database's.
const clockTolerance = 10 * time.Second

// givenUpSince reports whether an operator has given up a row after a publication, which that has cancelled too.
func givenUpSince(row *storage.Row, published time.Time) bool {
	return lasterror.GivenUp.Is(row.LastError) && row.UpdatedAt.Sub(published) > clockTolerance
}
