package compare

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	mongooptions "go.mongodb.org/mongo-driver/v2/mongo/options"
	"golang.org/x/sync/errgroup"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
)

// document is a message as gocap stores it. The raw side takes dates from its own clock,
// which is cheaper than the server's.
type document struct {
	ID         bson.Binary    `bson:"_id"`
	Seq        bson.Timestamp `bson:"seq"` // the server fills it in
	Version    string         `bson:"version"`
	Topic      string         `bson:"topic"`
	Group      string         `bson:"group,omitempty"`
	Subscriber string         `bson:"subscriber,omitempty"`
	MessageID  string         `bson:"message_id,omitempty"`
	Owner      int64          `bson:"owner"`
	Queue      string         `bson:"queue"`
	Status     int            `bson:"status"`
	Retries    int            `bson:"retries"`
	Takeovers  int            `bson:"takeovers"`
	Added      time.Time      `bson:"added"`
	Due        time.Time      `bson:"due"`
	Size       int            `bson:"size"`
	Headers    []byte         `bson:"headers"`
	Body       []byte         `bson:"body"`
}

func uuid(id [16]byte) bson.Binary { return bson.Binary{Subtype: bson.TypeBinaryUUID, Data: id[:]} }

func queueOf(group, subscriber string, owner int64) string {
	return "v1\x00" + group + "\x00" + subscriber + "\x00" + strconv.FormatInt(owner, 10)
}

func newDocument(id [16]byte, group, subscriber string, owner int64, headers, body []byte) document {
	now := time.Now()
	return document{
		ID: uuid(id), Version: "v1", Topic: topic, Group: group, Subscriber: subscriber, Owner: owner, Queue: queueOf(group, subscriber, owner),
		Added: now, Due: now, Size: len(headers) + len(body), Headers: headers, Body: body,
	}
}

func outboxDocument(body []byte, owner int64) document {
	id := ids.New()
	return newDocument(id, "", "", owner, headersLike(storage.ID(id).String()), body)
}

// rawMongoRelay is as rawRelay, and reads the backlog with one cursor.
func rawMongoRelay(ctx context.Context, s *site, store *mongodb.Store) (func(context.Context) error, error) {
	outbox := store.Database().Collection(mongoOutbox)
	read := func(ctx context.Context, to chan<- []line) error { return readDocuments(ctx, outbox, to) }
	mark := func(ctx context.Context, marks <-chan flight) error { return markDocuments(ctx, outbox, marks) }
	return func(ctx context.Context) error { return s.rawPipeline(ctx, false, read, mark) }, s.fillMongoOutbox(ctx, store.Database(), s.messages, 0)
}

func readDocuments(ctx context.Context, outbox *mongo.Collection, to chan<- []line) error {
	cursor, err := outbox.Find(ctx, bson.M{"queue": queueOf("", "", 0), "due": bson.M{"$lte": time.Now()}}, mongooptions.Find().
		SetSort(bson.D{{Key: "due", Value: 1}, {Key: "seq", Value: 1}}).SetProjection(bson.M{"headers": 1, "body": 1}).SetBatchSize(batch))
	if err != nil {
		return err
	}
	defer cursor.Close(ctx) //nolint:errcheck // nothing is left to be read
	var list []line
	for cursor.Next(ctx) {
		var d document
		if err := cursor.Decode(&d); err != nil {
			return err
		}
		l := line{id: [16]byte(d.ID.Data), body: d.Body}
		if err := json.Unmarshal(d.Headers, &l.headers); err != nil {
			return err
		}
		list = append(list, l)
		if cursor.RemainingBatchLength() == 0 {
			if err := give(ctx, to, list); err != nil {
				return err
			}
			list = nil
		}
	}
	return cursor.Err()
}

// markDocuments settles what is confirmed, one statement for each batch.
func markDocuments(ctx context.Context, c *mongo.Collection, marks <-chan flight) error {
	for f := range marks {
		if err := f.confirmed(ctx); err != nil {
			return err
		}
		list := make([]bson.Binary, len(f.ids))
		for i, id := range f.ids {
			list[i] = uuid(id)
		}
		result, err := c.UpdateMany(ctx, bson.M{"_id": bson.M{"$in": list}, "expires": nil}, bson.M{
			"$set":   bson.M{"status": int(storage.Succeeded), "owner": int64(0), "expires": time.Now().Add(24 * time.Hour)},
			"$unset": bson.M{"due": "", "queue": ""},
		})
		if err != nil {
			return err
		}
		if int(result.ModifiedCount) != len(list) {
			return fmt.Errorf("%d of %d documents marked", result.ModifiedCount, len(list))
		}
	}
	return nil
}

// rawMongoConsume is as rawConsume without workers. The unique index would refuse a
// duplicate; none is delivered here.
func rawMongoConsume(ctx context.Context, s *site, store *mongodb.Store) error {
	in, err := s.dialQueue(2 * batch)
	if err != nil {
		return err
	}
	inbox, marks := store.Database().Collection(mongoInbox), make(chan flight, 1)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return markDocuments(ctx, inbox, marks) })
	g.Go(func() error {
		defer close(marks)
		for left := s.messages; left > 0; {
			list, err := in.gather(ctx, min(left, batch))
			if err != nil {
				return err
			}
			docs, f := make([]document, len(list)), flight{ids: make([][16]byte, len(list))}
			for i, d := range list {
				headers, err := json.Marshal(d.Headers)
				if err != nil {
					return err
				}
				f.ids[i] = ids.New()
				docs[i] = newDocument(f.ids[i], in.group, raw, 1, headers, d.Body)
				docs[i].MessageID = d.MessageId
			}
			if _, err := inbox.InsertMany(ctx, docs, mongooptions.InsertMany().SetOrdered(false)); err != nil {
				return err
			}
			if err := list[len(list)-1].Ack(true); err != nil {
				return err
			}
			if err := give(ctx, marks, f); err != nil {
				return err
			}
			left -= len(list)
		}
		return nil
	})
	return g.Wait()
}
