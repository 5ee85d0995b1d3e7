package mongodb

import (
	"context"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/storage"
)

func checkLanes(q storage.Query) error {
	if len(q.IDs) == 0 && slices.ContainsFunc(q.Lanes, func(l storage.Lane) bool { return l.Limit < 1 }) {
		return errLimit
	}
	return nil
}

// dueIn selects the messages of a queue that are due by a time, within the bounds of a lane.
func dueIn(queue string, l storage.Lane, by bson.DateTime) pipeline {
	filter := bson.M{"queue": queue, "due": bson.M{"$lte": by}}
	if l.After != (storage.Position{}) {
		from := bson.NewDateTimeFromTime(l.After.DueAt)
		filter["due"] = bson.M{"$gte": from, "$lte": by}
		filter["$or"] = bson.A{bson.M{"due": bson.M{"$gt": from}}, bson.M{"seq": bson.M{"$gt": timestampOf(l.After.Seq)}}}
	}
	return pipeline{{"$match": filter}, {"$sort": fields("due", "seq")}, {"$limit": l.Limit}}
}

// Due implements storage.Member.
func (m *member) Due(ctx context.Context, q storage.Query) (recs []*storage.Record, next time.Duration, err error) {
	next = -1
	recs, err = call(ctx, m.s, "read due messages", func(ctx context.Context) ([]*storage.Record, error) {
		if len(q.IDs) > 0 {
			return m.read(ctx, m.owned(q.IDs))
		}
		if err := checkLanes(q); err != nil {
			return nil, err
		}
		now, err := m.s.now(ctx)
		if err != nil {
			return nil, err
		}
		var later, due []pipeline
		for _, l := range q.Lanes {
			queue := m.queue(l, m.number)
			due = append(due, dueIn(queue, l, now))
			later = append(later, pipeline{
				{"$match": bson.M{"queue": queue, "due": bson.M{"$gt": now}}}, {"$sort": fields("due")}, {"$limit": 1}, {"$project": bson.M{"_id": 0, "due": 1}},
			})
		}
		var docs []*message
		bytes := 0
		for d, err := range union[message](ctx, m.box.Collection, append(later, due...)) {
			if err != nil {
				return nil, err
			}
			if wait := between(now, d.dueAt()); wait > 0 {
				if next < 0 || wait < next {
					next = wait
				}
				continue
			}
			docs = append(docs, d)
			bytes += d.Size
			if q.MaxBytes > 0 && bytes > q.MaxBytes {
				break
			}
		}
		slices.SortFunc(docs, byPosition)
		return m.s.records(ctx, m.box, docs)
	})
	return recs, next, err
}
