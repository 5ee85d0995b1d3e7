package brokers

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/redis"
)

type redisNode struct {
	*testenv.Server

	client *goredis.Client
	id     string
}

// redisCluster returns n masters, of which the first has all slots.
func redisCluster(t *testing.T, n int) []redisNode {
	t.Helper()
	return shardedRedisCluster(t, n, 1)
}

// shardedRedisCluster starts n nodes and divides the slots among the first shards of them.
// Each node gets its slots before it joins, because gossip can undo a later reassignment.
func shardedRedisCluster(t *testing.T, n, shards int) (nodes []redisNode) {
	t.Helper()
	ctx := t.Context()
	for i := range n {
		bus := testenv.FreePort(t)
		server := testenv.StartRedis(t, "cluster-enabled=yes", fmt.Sprint("cluster-port=", bus))
		client := redisClient(t, server.DSN)
		nodes = append(nodes, redisNode{server, client, client.ClusterMyID(ctx).Val()})
		if i < shards {
			const slots = 16384
			harness.Must(t, client.ClusterAddSlotsRange(ctx, i*slots/shards, (i+1)*slots/shards-1).Err())
		}
		if i == 0 {
			continue
		}
		host, port, _ := strings.Cut(server.Addr, ":")
		harness.Must(t, nodes[0].client.Do(ctx, "cluster", "meet", host, port, bus).Err())
	}
	for _, node := range nodes {
		testwait.Eventually(t, "the cluster is formed", func() bool {
			known := node.client.ClusterNodes(ctx).Val()
			return strings.Contains(node.client.ClusterInfo(ctx).Val(), "state:ok") &&
				!slices.ContainsFunc(nodes, func(other redisNode) bool { return !strings.Contains(known, other.id) })
		})
	}
	return nodes
}

func redisInCluster(t *testing.T, replicas int, nodes ...redisNode) adapter {
	t.Helper()
	o := &goredis.UniversalOptions{IsClusterMode: true}
	for _, node := range nodes {
		o.Addrs = append(o.Addrs, node.Addr)
	}
	return closing(t, redis.New(redis.Config{Prefix: "{o}", RefreshInterval: refresh, Lease: lease, Replicas: replicas, Options: o}))
}

// beginMigration moves the keys of the hash tag {o}, but not their slot.
func beginMigration(t *testing.T, source, target redisNode) {
	t.Helper()
	ctx := t.Context()
	slot := source.client.ClusterKeySlot(ctx, "{o}").Val()
	harness.Must(t, target.client.Do(ctx, "cluster", "setslot", slot, "importing", source.id).Err())
	harness.Must(t, source.client.Do(ctx, "cluster", "setslot", slot, "migrating", target.id).Err())
	host, port, _ := strings.Cut(target.Addr, ":")
	migrate := []any{"migrate", host, port, "", 0, testwait.Timeout.Milliseconds(), "keys"}
	for _, key := range source.client.ClusterGetKeysInSlot(ctx, int(slot), 100).Val() {
		migrate = append(migrate, key)
	}
	harness.Must(t, source.client.Do(ctx, migrate...).Err())
}

// An interrupted resharding leaves the keys on the new node, and the slot with the old one.
func TestRedisWorksWhileItsSlotIsMigrating(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := redisCluster(t, 2)
	source, target := nodes[0], nodes[1]
	tr := redisInCluster(t, 0, source)
	_, seen := listen(t, tr, "order.placed")
	_, careful := listen(t, redisInCluster(t, 1, source), "order.placed", subscribe.Group("careful")) // Replicas is only for sends
	send(t, tr, "order.placed", "before")
	seen.Wait(t, 1)
	careful.Wait(t, 1)

	beginMigration(t, source, target)
	send(t, tr, "order.placed", "during")
	seen.WaitFor(t, []string{"during"})
	careful.WaitFor(t, []string{"during"})
}

func TestRedisPublisherWithLeastPrivilegesFollowsMigration(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const rules = "~{o}order.* ~{o}gocap:topics +xadd +sadd +info +config|get +eval +cluster|shards +cluster|slots +asking"
	nodes := redisCluster(t, 2)
	for _, node := range nodes {
		harness.Must(t, node.client.ACLSetUser(t.Context(), "app", strings.Fields("on >"+secret+" "+rules)...).Err())
	}
	o := &goredis.UniversalOptions{IsClusterMode: true, Addrs: []string{nodes[0].Addr}, Username: "app", Password: secret}
	tr := closing(t, redis.New(redis.Config{Prefix: "{o}", Options: o}))
	send(t, tr, "order.placed", "before")
	beginMigration(t, nodes[0], nodes[1])
	send(t, tr, "order.placed", "during")
	wantRunResults(t, tr.Send(t.Context(), keyRun(10)), 10, false)
}

func TestRedisClusterFailover(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, nodes := t.Context(), redisCluster(t, 3)
	primary, successor := nodes[0], nodes[1]
	harness.Must(t, primary.client.ConfigSet(ctx, "repl-diskless-sync-delay", "0").Err())
	for _, replica := range nodes[1:] {
		harness.Must(t, replica.client.ClusterReplicate(ctx, primary.id).Err())
	}
	var plain, ordered harness.Journal
	consumer := harness.Start(t, newBus(t, redisInCluster(t, 0, nodes...), parcels("g", &plain), parcels("ordered", &ordered)))
	publisher := harness.Start(t, newBus(t, redisInCluster(t, 2, nodes...)))
	want := publishParcels(t, publisher, "a", 20, 100, cap.WithKey("k"))
	waitSent(t, publisher)
	harness.Stop(t, publisher)

	publisher = harness.Start(t, harness.NewBus(t, newStore(), redisInCluster(t, 1, nodes...), func(o *cap.Options) { o.KeyRun = 10 }))
	harness.Must(t, primary.Kill())
	want = append(want, publishParcels(t, publisher, "b", 20, 100, cap.WithKey("k"))...)
	harness.Must(t, successor.client.Do(ctx, "cluster", "failover", "takeover").Err()) // there is no other master to vote
	plain.Wait(t, len(want))
	plain.Exactly(t, want)
	wantInOrder(t, &ordered, want)
	wantHealthy(t, publisher, consumer)
}

// A master has no slots if it has just joined, or if it is down and its replica has taken over.
func TestRedisShardedIgnoresAMasterWithoutSlots(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := redisCluster(t, 2)
	owner, spare := nodes[0], nodes[1]
	o := &goredis.UniversalOptions{Addrs: []string{owner.Addr}, IsClusterMode: true}
	cfg := redis.Config{DotNetCAP: true, Sharded: true, RefreshInterval: refresh, Options: o}

	harness.Must(t, spare.client.ConfigSet(t.Context(), "appendonly", "no").Err())
	if err := closing(t, redis.New(cfg)).Verify(t.Context()); err != nil {
		t.Errorf("the settings of a node without streams are refused: %v", err)
	}

	harness.Must(t, spare.Kill())
	capOnRedis{t, owner.client}.publish("order.placed", "found")
	_, seen := listen(t, closing(t, redis.New(cfg)), "order.*")
	seen.WaitFor(t, []string{"found"})
}
