package mongodb

import (
	"cmp"
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/storage"
)

// Count implements storage.Operator.
func (s *Store) Count(ctx context.Context, q storage.CountQuery) (storage.Counts, error) {
	return s.countLines(ctx, q, "topic")
}

// countLines has a line for each group and value of a field.
func (s *Store) countLines(ctx context.Context, q storage.CountQuery, field string) (storage.Counts, error) {
	return call(ctx, s, "count", func(ctx context.Context) (c storage.Counts, err error) {
		if err := q.Validate(); err != nil {
			return c, err
		}
		b, _ := s.box(q.Box) // Validate has checked it
		versions, err := b.versions(ctx, q.Version)
		if err != nil {
			return c, err
		}
		now, err := s.now(ctx)
		if err != nil {
			return c, err
		}
		c.Held = map[string]int{}
		for state := storage.StateScheduled; state <= storage.StateSucceeded; state++ {
			if state == storage.StateSucceeded && q.SkipSucceeded {
				c.States = append(c.States, storage.StateCount{State: state, More: true})
				continue
			}
			most := q.Most
			if state != storage.StateScheduled && q.MostOthers > 0 {
				most = min(most, q.MostOthers)
			}
			var total storage.StateCount
			var lines []storage.LineCount
			if state == storage.StateFailed && q.SkipWithdrawn {
				total, lines, err = b.countFailures(ctx, versions, field, most, now, c.Held)
			} else {
				total, lines, err = b.countState(ctx, versions, state, field, most, now, c.Held)
			}
			if err != nil {
				return c, err
			}
			c.States = append(c.States, total)
			c.Lines = append(c.Lines, lines...)
		}
		return c, nil
	})
}

func isHeld() bson.M { return bson.M{"key": exists(), "due": bson.M{"$gte": heldFrom}} }

// countState adds the held messages that it counts to held.
func (b *box) countState(
	ctx context.Context, versions []string, state storage.State, field string, most int, now bson.DateTime, held map[string]int,
) (total storage.StateCount, lines []storage.LineCount, err error) {
	total.State = state
	filter, index := bson.M{"version": in(versions), "status": statusOf(state)}, indexStatus
	switch state {
	case storage.StateSucceeded:
		n, err := count(ctx, b.Collection, index, filter, most+1)
		total.Rows = min(n, most)
		total.More = n > most
		return total, nil, err
	case storage.StateRetrying:
		filter["due"] = exists()
		filter["expires"] = missing()
		index = indexRetrying
		filter["$nor"] = bson.A{isHeld()}
	case storage.StateFailed:
		filter["$or"] = bson.A{bson.M{"expires": exists()}, isHeld()}
	}
	type line struct {
		storage.LineCount `bson:",inline"`

		Unfinished int           `bson:"unfinished"`
		Later      int           `bson:"later"`
		NextDue    bson.DateTime `bson:"next"`
	}
	isLater := bson.M{"$gt": bson.A{"$due", now}}
	found, err := aggregate[line](ctx, b.Collection, index, pipeline{
		{"$match": filter},
		{"$limit": most},
		{"$group": bson.M{
			"_id": bson.A{"$group", "$" + field}, "group": bson.M{"$first": "$group"}, field: bson.M{"$first": "$" + field},
			"rows": bson.M{"$sum": 1}, "unfinished": bson.M{"$sum": cond("$expires", 0, 1)},
			"later": bson.M{"$sum": cond(isLater, 1, 0)}, "next": bson.M{"$min": cond(isLater, "$due", nil)},
		}},
	})
	for _, l := range found {
		l.State = state
		if state == storage.StateFailed && l.Unfinished > 0 {
			held[l.Group] += l.Unfinished
		}
		if state != storage.StateFailed && field == "subscriber" && l.Later > 0 {
			l.NotDue = l.Later
			l.NextDueIn = between(now, l.NextDue)
		}
		lines = append(lines, l.LineCount)
		total.Rows += l.Rows
	}
	slices.SortFunc(lines, func(a, b storage.LineCount) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic))
	})
	if total.Rows == most {
		var n int
		n, err = count(ctx, b.Collection, index, filter, most+1)
		total.More = n > most
	}
	return total, lines, err
}
