package mongodb

import (
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/control"
)

// failureGroup is a number of failed messages that are alike.
type failureGroup struct {
	storage.LineCount `bson:",inline"`

	Held      bool `bson:"held"`
	Withdrawn bool `bson:"withdrawn"`
	Expiring  bool `bson:"expiring"` // terminal, and not kept forever
	Retrying  bool `bson:"retrying"`
}

func (g *failureGroup) isLeftOut() bool { return g.Withdrawn || g.Retrying }

// countFailures counts the failed messages that were not given up or erased.
//
// Withdrawn messages expire. So if they, or those that retry, use up the limit, the failures that are kept forever are still found in their
// own range of the index of expiries, and the held ones among the unfinished messages. No index tells the rest apart.
func (b *box) countFailures(
	ctx context.Context, versions []string, field string, most int, now bson.DateTime, held map[string]int,
) (total storage.StateCount, _ []storage.LineCount, err error) {
	keptFrom := after(now, storage.KeptForeverFrom)
	scan := func(index string, stages ...bson.M) (groups []*failureGroup, more bool) {
		if err == nil {
			groups, err = aggregate[failureGroup](ctx, b.Collection, index, append(stages, bson.M{"$limit": most + 1}, groupFailures(field, keptFrom)))
		}
		return groups, rowsIn(groups) > most
	}
	failed := bson.M{"version": in(versions), "status": storage.Failed}
	groups, more := scan(indexStatus, bson.M{"$match": failed}, bson.M{"$sort": fields("-seq")})
	if more && slices.ContainsFunc(groups, (*failureGroup).isLeftOut) {
		expiring := slices.DeleteFunc(groups, func(g *failureGroup) bool { return g.Withdrawn || !g.Expiring })
		kept, moreKept := scan(indexExpires, bson.M{"$match": bson.M{"version": in(versions), "expires": bson.M{"$gt": keptFrom}}})
		holding, moreHeld := scan(indexRetrying, bson.M{"$match": bson.M{"version": in(versions), "status": storage.Failed, "expires": missing(), "due": exists()}})
		groups = slices.Concat(expiring, kept, holding)
		more = moreKept || moreHeld || len(expiring) > 0
	}
	lines := control.Lines{}
	total = storage.StateCount{State: storage.StateFailed, More: more}
	for _, g := range groups {
		if g.isLeftOut() || g.State != storage.StateFailed {
			continue
		}
		g.Rows = min(g.Rows, most-total.Rows)
		total.Rows += g.Rows
		total.More = total.More || total.Rows == most && rowsIn(groups) > most
		if g.Rows > 0 {
			lines.Add(g.LineCount)
		}
		if g.Held && g.Rows > 0 {
			held[g.Group] += g.Rows
		}
	}
	return total, lines.Sorted(), err
}

// groupFailures returns the stage that makes failureGroups. Only a succeeded message has another state.
func groupFailures(field string, keptFrom bson.DateTime) bson.M {
	givenUp := bson.M{"$eq": bson.A{bson.M{"$indexOfBytes": bson.A{"$error", storage.GivenUpError, 0, len(storage.GivenUpError)}}, 0}}
	terminalOrHeld := bson.M{"$or": bson.A{"$expires", bson.M{"$and": bson.A{"$key", bson.M{"$gte": bson.A{"$due", heldFrom}}}}}}
	values := bson.D{
		{Key: "group", Value: "$group"},
		{Key: field, Value: "$" + field},
		{Key: "state", Value: cond(bson.M{"$eq": bson.A{"$status", storage.Failed}}, storage.StateFailed, storage.StateSucceeded)},
		{Key: "held", Value: cond("$expires", false, true)},
		{Key: "retrying", Value: cond(terminalOrHeld, false, true)},
		{Key: "withdrawn", Value: bson.M{"$and": bson.A{"$expires", bson.M{"$or": bson.A{"$erased", givenUp}}}}},
		{Key: "expiring", Value: bson.M{"$and": bson.A{"$expires", bson.M{"$lte": bson.A{"$expires", keptFrom}}}}},
	}
	stage := bson.M{"_id": values, "rows": bson.M{"$sum": 1}}
	for _, v := range values {
		stage[v.Key] = bson.M{"$first": v.Value}
	}
	return bson.M{"$group": stage}
}

func rowsIn(groups []*failureGroup) (rows int) {
	for _, g := range groups {
		rows += g.Rows
	}
	return rows
}
