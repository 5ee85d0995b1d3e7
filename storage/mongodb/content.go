package mongodb

import (
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/storage"
)

// chunkSize is the most that a message holds of its headers, and of its body. A document is
// limited to 16 MiB, so longer ones go to the chunks collection. Chunks are inserted and
// deleted in one transaction with their message.
const chunkSize = 4 << 20

// lostContent replaces the headers of a message whose chunks are missing. They cannot be
// decoded, so the engine fails the message instead of delivering it without its body.
const lostContent = "the chunks of this message are missing"

type chunk struct {
	ID   bson.ObjectID `bson:"_id"`
	Data []byte        `bson:"data"`
}

func (d *message) needsChunks() bool { return max(len(d.Headers), len(d.Body)) > chunkSize }

func (d *message) chunkIDs() []bson.ObjectID { return slices.Concat(d.HeaderChunks, d.BodyChunks) }

// insert inserts messages in order. It needs a transaction if any of them needs chunks.
func (s *Store) insert(ctx context.Context, b *box, docs []*message) error {
	if len(docs) == 0 {
		return nil
	}
	var chunks []chunk
	cut := func(data []byte) (inline []byte, ids []bson.ObjectID) {
		if len(data) <= chunkSize {
			return data, nil
		}
		for part := range slices.Chunk(data, chunkSize) {
			id := bson.NewObjectID()
			ids = append(ids, id)
			chunks = append(chunks, chunk{id, part})
		}
		return nil, ids
	}
	stored := mapped(docs, func(d *message) *message {
		if !d.needsChunks() {
			return d
		}
		short := *d
		short.Headers, short.HeaderChunks = cut(d.Headers)
		short.Body, short.BodyChunks = cut(d.Body)
		return &short
	})
	if len(chunks) > 0 {
		if _, err := s.chunks.InsertMany(ctx, chunks); err != nil {
			return err
		}
	}
	_, err := b.InsertMany(ctx, stored)
	return err
}

// remove deletes the messages that match a filter with ids, and returns the ids. It needs a
// transaction.
func (s *Store) remove(ctx context.Context, b *box, filter bson.M) ([]storage.ID, error) {
	ids, err := s.removeChunks(ctx, b, filter)
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	_, err = b.DeleteMany(ctx, bson.M{"_id": inIDs(ids)})
	return ids, err
}

// removeChunks deletes only the chunks of those messages.
func (s *Store) removeChunks(ctx context.Context, b *box, filter bson.M) ([]storage.ID, error) {
	docs, err := find[message](ctx, b.Collection, filter, byID().SetProjection(fields("header_chunks", "body_chunks")))
	if err != nil || len(docs) == 0 {
		return nil, err
	}
	if chunks := slices.Concat(mapped(docs, (*message).chunkIDs)...); len(chunks) > 0 {
		if _, err := s.chunks.DeleteMany(ctx, bson.M{"_id": in(chunks)}); err != nil {
			return nil, err
		}
	}
	return idsOf(docs), nil
}

// load reads the chunks of a message. It reports false if the message was deleted meanwhile.
func (s *Store) load(ctx context.Context, b *box, d *message) (bool, error) {
	ids := d.chunkIDs()
	if len(ids) == 0 {
		return true, nil
	}
	chunks, err := find[chunk](ctx, s.chunks, bson.M{"_id": in(ids)}, byID())
	if err != nil {
		return false, err
	}
	if len(chunks) < len(ids) {
		d.Headers = []byte(lostContent)
		d.Body = nil
		n, err := count(ctx, b.Collection, indexID, bson.M{"_id": d.ID, "seq": d.Seq}, 1)
		return n > 0, err
	}
	data := make(map[bson.ObjectID][]byte, len(chunks))
	for _, c := range chunks {
		data[c.ID] = c.Data
	}
	whole := func(inline []byte, ids []bson.ObjectID) []byte {
		return slices.Concat(append(mapped(ids, func(id bson.ObjectID) []byte { return data[id] }), inline)...)
	}
	d.Headers = whole(d.Headers, d.HeaderChunks)
	d.Body = whole(d.Body, d.BodyChunks)
	return true, nil
}

// records returns the records of messages, with their whole content.
func (s *Store) records(ctx context.Context, b *box, docs []*message) ([]*storage.Record, error) {
	now, err := s.now(ctx)
	if err != nil {
		return nil, err
	}
	recs := make([]*storage.Record, 0, len(docs))
	for _, d := range docs {
		found, err := s.load(ctx, b, d)
		if err != nil {
			return nil, err
		}
		if d.Key != "" {
			s.hasKeys.Store(true)
		}
		if found {
			recs = append(recs, d.record(now))
		}
	}
	return recs, nil
}
