package mongodb

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/storage"
)

// message is a document of the outbox or the inbox.
type message struct {
	ID         uuid           `bson:"_id"`
	Seq        bson.Timestamp `bson:"seq"` // the server fills in an empty one
	Version    string         `bson:"version"`
	Topic      string         `bson:"topic"`
	Group      string         `bson:"group"`
	Subscriber string         `bson:"subscriber"`
	MessageID  string         `bson:"message_id,omitempty"` // see toText
	Key        string         `bson:"key,omitempty"`        // see toText
	Owner      int64          `bson:"owner"`
	Status     storage.Status `bson:"status"`
	Retries    int            `bson:"retries"`
	Takeovers  int            `bson:"takeovers"`
	Error      string         `bson:"error,omitempty"`
	Added      bson.DateTime  `bson:"added"`
	Updated    *bson.DateTime `bson:"updated,omitempty"` // see storage.Row.UpdatedAt; missing until the first change
	Erased     bool           `bson:"erased,omitempty"`
	Due        *bson.DateTime `bson:"due,omitempty"`     // only while work remains
	Expires    *bson.DateTime `bson:"expires,omitempty"` // only if terminal

	// Each of these fields puts the document into a partial index, so that polls never see a
	// finished message. One with work has either Queue or Ordered.
	Queue     string `bson:"queue,omitempty"`     // version, group, subscriber and owner
	Ordered   string `bson:"ordered,omitempty"`   // version, group and subscriber, if it is unfinished and has a key
	Unmatched string `bson:"unmatched,omitempty"` // version and group, if it waits for a subscription

	Tenant string `bson:"tenant,omitempty"` // version, group, subscriber and Record.Tenant; indexed while Due is set

	Size         int             `bson:"size"`
	Headers      []byte          `bson:"headers,omitempty"`
	Body         []byte          `bson:"body,omitempty"`
	HeaderChunks []bson.ObjectID `bson:"header_chunks,omitempty"` // instead of Headers
	BodyChunks   []bson.ObjectID `bson:"body_chunks,omitempty"`   // instead of Body
}

// fieldMark is set to a new value by each update of several documents. The server only counts
// the documents that an update has matched; the mark finds them.
const fieldMark = "mark"

// newMessage returns the fields that both boxes have in common, for a message that is due.
func (s *Store) newMessage(rec *storage.Record, now bson.DateTime) *message {
	if rec.Key != "" {
		s.hasKeys.Store(true)
	}
	return &message{
		ID: uuid(rec.ID), Version: rec.Version, Topic: rec.Topic, Key: toText(rec.Key), Owner: rec.Owner,
		Added: now, Due: &now, Size: len(rec.Headers) + len(rec.Body), Headers: rec.Headers, Body: rec.Body,
	}
}

// enqueue sets the fields of the partial indexes.
func (d *message) enqueue() {
	switch {
	case d.Due == nil:
	case d.Key != "" && d.Expires == nil:
		d.Ordered = joined(d.Version, d.Group, d.Subscriber)
	default:
		d.Queue = queueName(d.Version, d.Group, d.Subscriber, d.Owner)
	}
}

func (d *message) record(now bson.DateTime) *storage.Record {
	return &storage.Record{
		ID: storage.ID(d.ID), Version: d.Version, Topic: d.Topic, Owner: d.Owner, Headers: d.Headers, Body: d.Body,
		Group: d.Group, Subscriber: d.Subscriber, MessageID: fromText(d.MessageID), Key: fromText(d.Key),
		Position: storage.Position{DueAt: timeOf(d.Due), Seq: seqOf(d.Seq)},
		Status:   d.Status, Final: d.Expires != nil, Retries: d.Retries, Takeovers: d.Takeovers, LastError: d.Error,
		Age: max(0, between(d.Added, now)), Rescheduled: d.Group != "" && d.dueAt() > d.Added,
	}
}

// held reports whether a message has failed permanently and blocks its key. It needs only the fields of a head.
func (d *message) held() bool {
	return d.Status == storage.Failed && d.Key != "" && d.dueAt() >= heldFrom
}

const heldFrom = bson.DateTime(storage.HeldFrom * 1000)

// dueAt makes a queued message whose due time was removed by hand show as overdue.
func (d *message) dueAt() bson.DateTime {
	if d.Due == nil {
		return d.Added
	}
	return *d.Due
}

func timeOf(t *bson.DateTime) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.Time().UTC()
}

func byPosition(a, b *message) int {
	return cmp.Or(timeOf(a.Due).Compare(timeOf(b.Due)), a.Seq.Compare(b.Seq))
}

// seqOf keeps the order of timestamps, whose counter the server limits to 31 bits.
//
// seq is a timestamp because a counter document would make all publishers conflict, and an upsert with
// $currentDate takes twice as long as an insert. Shards have clocks of their own, so the store's
// collections must be unsharded and on one shard.
func seqOf(t bson.Timestamp) int64 { return int64(t.T)<<31 | int64(t.I) }

func timestampOf(seq int64) bson.Timestamp {
	seq = max(seq, 0)
	return bson.Timestamp{T: uint32(seq >> 31), I: uint32(seq & (1<<31 - 1))}
}

// separator joins names, which cannot contain it.
const separator = "\x00"

func joined(names ...string) string { return strings.Join(names, separator) }

// under matches the joined names that start with these.
func under(names ...string) bson.M {
	return bson.M{"$gte": joined(names...) + separator, "$lt": joined(names...) + "\x01"}
}

func queueName(version, group, subscriber string, owner int64) string {
	return joined(version, group, subscriber, strconv.FormatInt(owner, 10))
}

// joinedExpr is joined in an update pipeline, where a missing field would make the result null.
func joinedExpr(names ...string) bson.M {
	var parts bson.A
	for _, name := range names {
		parts = append(parts, separator, bson.M{"$ifNull": bson.A{name, ""}})
	}
	return bson.M{"$concat": parts[1:]}
}

// queueExpr returns the expression with which an update pipeline computes the name of a message's queue under an owner.
func queueExpr(owner int64) bson.M {
	return joinedExpr("$version", "$group", "$subscriber", strconv.FormatInt(owner, 10))
}

func cond(condition, then, otherwise any) bson.M {
	return bson.M{"$cond": bson.A{condition, then, otherwise}}
}

// ownedBy returns the $set stage that gives a message with work to another owner.
func ownedBy(owner int64) bson.M {
	return bson.M{"owner": owner, "queue": cond("$queue", queueExpr(owner), "$$REMOVE")}
}

// toText maps each byte to the rune of that number, because a BSON string must be UTF-8. This
// keeps the byte order; binary values would sort by their length first.
func toText(s string) string {
	if isASCII(s) {
		return s
	}
	return string(mapped([]byte(s), func(b byte) rune { return rune(b) }))
}

func fromText(s string) string {
	if isASCII(s) {
		return s
	}
	return string(mapped([]rune(s), func(r rune) byte { return byte(r) })) //nolint:gosec // toText has made the runes from bytes
}

func isASCII(s string) bool { return !strings.ContainsFunc(s, func(r rune) bool { return r > 0x7f }) }

// uuid is an id, stored as binary data of the UUID subtype.
type uuid storage.ID

// MarshalBSONValue implements bson.ValueMarshaler.
func (id uuid) MarshalBSONValue() (byte, []byte, error) {
	data := binary.LittleEndian.AppendUint32(make([]byte, 0, 21), uint32(len(id)))
	return byte(bson.TypeBinary), append(append(data, bson.TypeBinaryUUID), id[:]...), nil
}

// UnmarshalBSONValue implements bson.ValueUnmarshaler.
func (id *uuid) UnmarshalBSONValue(kind byte, data []byte) error {
	_, value, ok := bson.RawValue{Type: bson.Type(kind), Value: data}.BinaryOK()
	if !ok || len(value) != len(id) {
		return errors.New("the id is not a UUID")
	}
	*id = uuid(value)
	return nil
}

func inIDs(ids []storage.ID) bson.M {
	return in(mapped(ids, func(id storage.ID) uuid { return uuid(id) }))
}

func idsOf(docs []*message) []storage.ID {
	return mapped(docs, func(d *message) storage.ID { return storage.ID(d.ID) })
}

func ownersOf(docs []*message) []int64 {
	return slices.Compact(slices.Sorted(slices.Values(mapped(docs, func(d *message) int64 { return d.Owner }))))
}
