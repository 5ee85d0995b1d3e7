package mongodb

import (
	"context"
	"slices"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/storage"
)

// blockedKeys is the one document that the aggregation of BlockedKeys returns.
type blockedKeys struct {
	Scanned []struct {
		Rows int `bson:"rows"`
	} `bson:"scanned"`
	Keys []struct {
		Head uuid `bson:"head"`
		Rows int  `bson:"rows"`
	} `bson:"keys"`
	Blocked []struct {
		Keys int `bson:"keys"`
	} `bson:"blocked"`
}

// BlockedKeys implements storage.Inspector.
func (s *Store) BlockedKeys(ctx context.Context, table storage.Box, version string, most, limit int) (storage.BlockedKeys, error) {
	return call(ctx, s, "inspect blocked keys", func(ctx context.Context) (found storage.BlockedKeys, _ error) {
		b, err := s.inspected(table, min(most, limit))
		if err != nil {
			return found, err
		}
		now, err := s.now(ctx)
		if err != nil {
			return found, err
		}
		queues := bson.M{"$gt": ""}
		if version != "" {
			queues = under(version)
		}
		first := func(field string) bson.M { return bson.M{"$first": "$" + field} }
		blocked := pipeline{
			{"$group": bson.M{
				"_id": bson.A{"$ordered", "$key"}, "rows": bson.M{"$sum": 1},
				"head": first("_id"), "seq": first("seq"), "status": first("status"), "due": first("due"),
			}},
			{"$match": bson.M{"rows": bson.M{"$gt": 1}, "$or": bson.A{bson.M{"status": storage.Failed}, bson.M{"due": bson.M{"$gt": now}}}}},
		}
		keys := slices.Concat(blocked, pipeline{{"$sort": fields("seq")}, {"$limit": limit}})
		total := slices.Concat(blocked, pipeline{{"$count": "keys"}})
		results, err := aggregate[blockedKeys](ctx, b.Collection, indexOrdered, pipeline{
			{"$match": bson.M{"ordered": queues}},
			{"$sort": fields("ordered", "key", "seq")},
			{"$limit": most + 1},
			{"$project": fields("ordered", "key", "seq", "status", "due")},
			{"$facet": bson.M{"scanned": pipeline{{"$count": "rows"}}, "keys": keys, "blocked": total}},
		})
		if err != nil || len(results) == 0 {
			return found, err
		}
		found.Partial = len(results[0].Scanned) > 0 && results[0].Scanned[0].Rows > most
		if len(results[0].Blocked) > 0 {
			found.Total = results[0].Blocked[0].Keys
		}
		for _, k := range results[0].Keys {
			found.Keys = append(found.Keys, storage.BlockedKey{Head: storage.ID(k.Head), Waiting: k.Rows - 1})
		}
		return found, nil
	})
}
