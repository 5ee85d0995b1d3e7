package mongodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/control"
)

// identity is the key of the inbox's unique index, within a version.
type identity struct{ group, subscriber, topic, messageID string }

func (d *message) identity() identity { return identity{d.Group, d.Subscriber, d.Topic, d.MessageID} }

// arrivals are inbox records that are being inserted.
type arrivals struct {
	docs    []*message // without repeated identities
	records map[*message]*storage.Record
}

func (a arrivals) recordsOf(docs []*message) []*storage.Record {
	return mapped(docs, func(d *message) *storage.Record { return a.records[d] })
}

func (m *member) arrivals(ctx context.Context, recs []*storage.Record) (arrivals, error) {
	a := arrivals{records: make(map[*message]*storage.Record, len(recs))}
	if m.in.Box != storage.Inbox {
		return a, errors.New("the member owns rows of the outbox")
	}
	now, err := m.s.now(ctx)
	if err != nil {
		return a, err
	}
	seen := make(map[identity]bool, len(recs))
	for _, rec := range recs {
		if cmp.Or(rec.Version, m.in.Version) != m.in.Version {
			return a, fmt.Errorf("record %s has version %q, but the member has %q", rec.ID, rec.Version, m.in.Version)
		}
		if d := m.incoming(rec, now); !seen[d.identity()] {
			seen[d.identity()] = true
			a.records[d] = rec
			a.docs = append(a.docs, d)
		}
	}
	return a, nil
}

func (m *member) incoming(rec *storage.Record, now bson.DateTime) *message {
	d := m.s.newMessage(rec, now)
	d.Version = m.in.Version
	d.Group = rec.Group
	d.Subscriber = rec.Subscriber
	d.MessageID = toText(ids.Short(rec.MessageID))
	d.Owner = m.number
	switch {
	case control.HeldOnArrival(rec):
		d.Status = storage.Failed
		d.Error = storage.CleanError(rec.Fault)
		d.Due = new(after(now, storage.HoldFor(rec.FaultCallback)))
	case rec.Fault != "":
		d.Status = storage.Failed
		d.Error = storage.CleanError(rec.Fault)
		d.Expires = new(after(now, rec.FaultExpires))
		if !rec.FaultCallback {
			d.Owner = 0
			d.Due = nil
		}
	case rec.Subscriber == "":
		d.Owner = 0
		d.Unmatched = joined(d.Version, d.Group)
	case rec.Shared:
		d.Owner = 0
	}
	if rec.Tenant != "" {
		d.Tenant = joined(d.Version, d.Group, d.Subscriber, toText(rec.Tenant))
	}
	d.enqueue()
	return d
}

// Accept implements storage.Member. It uses no transaction, so a failed call can leave the
// first records inserted, as a call whose reply is lost leaves all of them.
//
// That saves a round trip. The broker's delivery is stored again, and a poll finds the rest.
func (m *member) Accept(ctx context.Context, recs ...*storage.Record) ([]*storage.Record, error) {
	return call(ctx, m.s, "accept", func(ctx context.Context) ([]*storage.Record, error) {
		a, err := m.arrivals(ctx, recs)
		if err != nil {
			return nil, err
		}
		if err := m.needIdentityIndex(ctx); err != nil {
			return nil, err
		}
		var fresh []*message
		var refused *message
		for rest := a.docs; len(rest) > 0; {
			n, duplicate, err := m.insertFirst(ctx, rest)
			if err != nil {
				return nil, err
			}
			fresh = append(fresh, rest[:n]...)
			rest = rest[n:]
			if !duplicate {
				continue
			}
			if refused == rest[0] { // twice, although no message has its identity
				return nil, fmt.Errorf("record %s: %w", storage.ID(refused.ID), storage.ErrDuplicate)
			}
			refused = rest[0]
			if rest, err = m.unknown(ctx, rest); err != nil {
				return nil, err
			}
		}
		return a.recordsOf(fresh), m.confirmFresh(ctx, fresh)
	})
}

// confirmFresh removes inserted messages again if the unique index was dropped meanwhile, because they
// may be duplicates. The broker still has them.
func (m *member) confirmFresh(ctx context.Context, fresh []*message) error {
	if len(fresh) == 0 {
		return nil
	}
	err := m.needIdentityIndex(ctx)
	if !errors.Is(err, ErrSchema) {
		return err
	}
	filter := bson.M{"_id": inIDs(mapped(fresh, func(d *message) storage.ID { return storage.ID(d.ID) })), "expires": missing()}
	return errors.Join(err, inTx(ctx, func() error {
		_, err := m.s.remove(ctx, m.box, filter)
		return err
	}))
}

// needIdentityIndex fails if the unique index or its collection was dropped, or the index is being built.
// An insert cannot name an index, and would create the collection and store a duplicate.
func (m *member) needIdentityIndex(ctx context.Context) error {
	ctx = withoutSession(ctx)
	found, err := find[message](ctx, m.box.latest, bson.M{"version": bson.M{"$gte": ""}},
		options.Find().SetHint(indexIdentity).SetProjection(bson.M{"_id": 0, "version": 1}).SetLimit(1))
	absent := hasCode(err, codeBadValue)
	if err == nil && len(found) == 0 { // the server ignores a hint if the collection does not exist
		var indexes []mongo.IndexSpecification
		indexes, err = m.box.Indexes().ListSpecifications(ctx)
		absent = err == nil && !slices.ContainsFunc(indexes, func(i mongo.IndexSpecification) bool { return i.Name == indexIdentity })
	}
	if absent {
		return fmt.Errorf("%w: %s or its index %s, which detects duplicates, is missing; finish the restore, or run Migrate", ErrSchema, m.box.Name(), indexIdentity)
	}
	return err
}

// insertFirst inserts the first n messages, and reports whether it stopped at a duplicate. A
// message with chunks gets a transaction of its own, which keeps that within the server's cache.
func (m *member) insertFirst(ctx context.Context, docs []*message) (n int, duplicate bool, err error) {
	n = slices.IndexFunc(docs, (*message).needsChunks)
	switch {
	case n == 0:
		err = inTx(ctx, func() error { return m.s.insert(ctx, m.box, docs[:1]) })
		if hasCode(err, codeDuplicateKey) {
			return 0, true, m.s.awaitMajority(ctx)
		}
		if hasCode(err, codeTooLargeForCache) {
			err = fmt.Errorf("%w: raise the server's wiredTigerCacheSizeGB: %w", storage.ErrUnstorable, err)
		}
		return 1, false, err
	case n < 0:
		n = len(docs)
	}
	err = m.s.insert(ctx, m.box, docs[:n])
	if e, ok := errors.AsType[mongo.BulkWriteException](err); ok && e.WriteConcernError == nil && len(e.WriteErrors) == 1 && e.WriteErrors[0].Code == codeDuplicateKey {
		return e.WriteErrors[0].Index, true, nil
	}
	return n, false, err
}

// unknown returns the messages whose identity is not in the inbox.
func (m *member) unknown(ctx context.Context, docs []*message) ([]*message, error) {
	holders, err := m.holders(ctx, docs)
	return slices.DeleteFunc(slices.Clone(docs), func(d *message) bool {
		_, known := holders[d.identity()]
		return known
	}), err
}

// holders returns the ids of the stored messages with these identities, and perhaps of others.
func (m *member) holders(ctx context.Context, docs []*message) (map[identity]uuid, error) {
	values := func(field func(*message) string) bson.M {
		return in(slices.Compact(slices.Sorted(slices.Values(mapped(docs, field)))))
	}
	found, err := find[message](ctx, m.box.Collection, bson.M{
		"version":    m.in.Version,
		"group":      values(func(d *message) string { return d.Group }),
		"subscriber": values(func(d *message) string { return d.Subscriber }),
		"topic":      values(func(d *message) string { return d.Topic }),
		"message_id": values(func(d *message) string { return d.MessageID }),
	}, options.Find().SetHint(indexIdentity).SetProjection(fields("group", "subscriber", "topic", "message_id")))
	holders := make(map[identity]uuid, len(found))
	for _, d := range found {
		holders[d.identity()] = d.ID
	}
	return holders, err
}

// Unmatched implements storage.Member.
func (m *member) Unmatched(ctx context.Context, groups []string, after int64, limit int) ([]*storage.Record, error) {
	return call(ctx, m.s, "read unmatched messages", func(ctx context.Context) ([]*storage.Record, error) {
		if limit < 1 {
			return nil, errLimit
		}
		if m.in.Box != storage.Inbox {
			return nil, nil
		}
		names := mapped(groups, func(group string) string { return joined(m.in.Version, group) })
		docs, err := find[message](ctx, m.box.snapshot, bson.M{"unmatched": in(names), "seq": bson.M{"$gt": timestampOf(after)}},
			options.Find().SetHint(indexUnmatched).SetSort(fields("seq")).SetLimit(int64(limit)))
		if err != nil {
			return nil, err
		}
		return m.s.records(ctx, m.box, docs)
	})
}

// Split implements storage.Member.
func (m *member) Split(ctx context.Context, row *storage.Record, into ...*storage.Record) ([]*storage.Record, error) {
	return call(ctx, m.s, "split "+row.ID.String(), func(ctx context.Context) ([]*storage.Record, error) {
		if len(into) == 0 {
			return nil, errors.New("no replacement records")
		}
		return m.replace(ctx, bson.M{"_id": uuid(row.ID), "version": m.in.Version, "unmatched": exists()}, into)
	})
}

// Supersede implements storage.Member.
func (m *member) Supersede(ctx context.Context, failed storage.ID, rec *storage.Record) (bool, error) {
	return call(ctx, m.s, "supersede "+failed.String(), func(ctx context.Context) (bool, error) {
		filter := bson.M{"_id": uuid(failed), "status": storage.Failed, "expires": exists(), "erased": missing()}
		if keepsCallback := rec.Fault != "" && rec.FaultCallback; !keepsCallback {
			filter["due"] = missing()
		}
		fresh, err := m.replace(ctx, filter, []*storage.Record{rec})
		return err == nil && len(fresh) > 0, err
	})
}

// replace deletes the message that matches a filter with its id, if there is one, and then inserts the
// records that are no duplicates.
func (m *member) replace(ctx context.Context, filter bson.M, into []*storage.Record) ([]*storage.Record, error) {
	a, err := m.arrivals(ctx, into)
	if err != nil {
		return nil, err
	}
	var fresh []*message
	err = inTx(ctx, func() error {
		fresh = nil
		removed, err := m.s.remove(ctx, m.box, filter)
		if err != nil || len(removed) == 0 {
			return err
		}
		if fresh, err = m.unknown(ctx, a.docs); err != nil {
			return err
		}
		return m.s.insert(ctx, m.box, fresh)
	})
	return a.recordsOf(fresh), err
}
