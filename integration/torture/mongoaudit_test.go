package torture

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/storage"
)

// mongoAudit finds in a change stream what the triggers of the SQL databases note.
type mongoAudit struct {
	position bson.Raw // up to which the changes have been read
	changes  int
	found    []string
}

// audited is a message before or after a change.
type audited struct {
	ID              bson.Binary `bson:"_id"`
	Status, Retries int
	Subscriber      string
	Expires         time.Time
}

func (a *mongoAudit) start(ctx context.Context, db *mongo.Database) (err error) {
	for _, name := range []string{"cap_published", "cap_received"} {
		command := bson.D{{Key: "collMod", Value: name}, {Key: "changeStreamPreAndPostImages", Value: bson.M{"enabled": true}}}
		err = errors.Join(err, db.RunCommand(ctx, command).Err())
	}
	return errors.Join(err, a.read(ctx, db))
}

func (a *mongoAudit) violations(ctx context.Context, db *mongo.Database) ([]string, error) {
	err := a.read(ctx, db)
	if err == nil && a.changes == 0 {
		err = errors.New("the audit has seen no change")
	}
	return a.found, err
}

// read examines the changes up to now, which a write to the collection "marks" stands for.
func (a *mongoAudit) read(ctx context.Context, db *mongo.Database) error {
	opts := options.ChangeStream().SetFullDocument(options.Required).SetFullDocumentBeforeChange(options.Required)
	if a.position != nil {
		opts.SetResumeAfter(a.position)
	}
	stream, err := db.Watch(ctx, bson.A{bson.M{"$match": bson.M{"$or": bson.A{
		bson.M{"ns.coll": "marks"},
		bson.M{"ns.coll": bson.M{"$in": bson.A{"cap_published", "cap_received"}}, "operationType": bson.M{"$in": bson.A{"update", "replace", "delete"}}},
	}}}}, opts)
	if err != nil {
		return err
	}
	defer stream.Close(ctx) //nolint:errcheck // it has been read
	if _, err := db.Collection("marks").InsertOne(ctx, bson.D{}); err != nil {
		return err
	}
	for stream.Next(ctx) {
		collection := stream.Current.Lookup("ns", "coll").StringValue()
		if collection == "marks" {
			a.position = stream.ResumeToken()
			return nil
		}
		var change struct {
			Before audited  `bson:"fullDocumentBeforeChange"`
			After  *audited `bson:"fullDocument"`
		}
		if err := stream.Decode(&change); err != nil {
			return err
		}
		a.changes++
		if what := forbidden(collection, change.Before, change.After); what != "" {
			a.found = append(a.found, fmt.Sprintf("%s %s %x", what, collection, change.Before.ID.Data))
		}
	}
	return errors.Join(errors.New("the audit's change stream has ended"), stream.Err())
}

// forbidden names the rule that a change breaks. After is nil for a deletion.
func forbidden(collection string, before audited, after *audited) string {
	const delayed = 1
	switch {
	case after == nil:
		if collection == "cap_published" && before.Status != delayed || before.Subscriber != "" {
			return "deleted"
		}
	case before.Subscriber == repairedSubscriber && before.Status == int(storage.Failed) && !before.Expires.IsZero() && after.Expires.IsZero(): // a bulk retry
	case !before.Expires.IsZero() && (!after.Expires.Equal(before.Expires) || after.Status != before.Status || after.Retries != before.Retries):
		return "final"
	case after.Retries < before.Retries || after.Retries > before.Retries+1:
		return "retries"
	}
	return ""
}
