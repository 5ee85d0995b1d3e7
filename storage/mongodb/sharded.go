package mongodb

import (
	"context"
	"fmt"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
)

// minShardedWireVersion is that of MongoDB 7.0, whose commits wait for every shard (SERVER-63971).
const minShardedWireVersion = 21

// maxSkew is how far the clocks of a router and the store's shard may differ without a warning.
const maxSkew = time.Second

// misplaced reports the collections that are sharded, or are not on the shard of the outbox.
// The order of messages depends on the clock of one shard.
func (s *Store) misplaced(ctx context.Context, present []mongo.CollectionSpecification) (problems []string, err error) {
	if !s.sharded.Load() {
		return nil, nil
	}
	home, err := s.shardOf(ctx, s.outbox.Name())
	if err != nil {
		return nil, err
	}
	for _, c := range present {
		switch shard, err := s.shardOf(ctx, c.Name); {
		case hasCode(err, codeUnauthorized): // metadata is optional
		case err != nil:
			return nil, err
		case shard == "":
			problems = append(problems, c.Name+" is sharded, but the store's collections must be together on one shard; stop the service and run unshardCollection")
		case home != "" && shard != home:
			problems = append(problems, fmt.Sprintf("%s is on the shard %s, but %s is on %s; stop the service and bring them together with moveCollection", c.Name, shard, s.outbox.Name(), home))
		}
	}
	return problems, nil
}

// shardOf returns "" for a sharded collection. It reads a query's plan, which unlike the
// database config needs no further privilege.
func (s *Store) shardOf(ctx context.Context, collection string) (string, error) {
	var plan struct {
		Shards []struct {
			Name string   `bson:"shardName"`
			Plan bson.Raw `bson:"winningPlan"`
		} `bson:"shards"`
	}
	reply, err := s.db.RunCommand(withoutSession(ctx), bson.D{
		{Key: "explain", Value: bson.M{"find": collection}}, {Key: "verbosity", Value: "queryPlanner"},
	}).Raw()
	if err == nil {
		err = reply.Lookup("queryPlanner", "winningPlan").Unmarshal(&plan)
	}
	switch {
	case err != nil:
		return "", fmt.Errorf("find the shard of %s: %w", collection, err)
	case len(plan.Shards) != 1 || strings.Contains(plan.Shards[0].Plan.String(), `"SHARDING_FILTER"`):
		return "", nil
	}
	return plan.Shards[0].Name, nil
}

// skewRisks compares the shard's clock, which stamps heartbeats, with that of the router that
// answers, which decides whether they have expired. It skips that if the user may not read the former.
func (s *Store) skewRisks(ctx context.Context) ([]string, error) {
	if !s.sharded.Load() {
		return nil, nil
	}
	type clocks struct {
		Shard  time.Time `bson:"localTime"`
		Router time.Time `bson:"now"`
	}
	sent := time.Now()
	readings, err := aggregate[clocks](withoutSession(ctx), s.outbox.latest, "", pipeline{{"$collStats": bson.M{}}, {"$set": bson.M{"now": "$$NOW"}}})
	if err != nil && !hasCode(err, codeUnauthorized, codeAPIStrict, codeNamespaceNotFound) {
		return nil, fmt.Errorf("read the shard's clock: %w", err)
	}
	for _, r := range readings {
		if r.Shard.Sub(r.Router).Abs() > maxSkew+time.Since(sent) {
			return []string{"the clocks of a mongos and of the store's shard differ by over " + maxSkew.String() +
				", so leases and delays end at the wrong time; synchronize them"}, nil
		}
	}
	return nil, nil
}
