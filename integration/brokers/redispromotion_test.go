package brokers

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/redis"
)

// The statistics of the promoted server still show the replica that it had in its first time as a primary.
func TestRedisFormerPrimaryTakesMessagesOnceItIsPromotedAgain(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	first := testenv.StartRedis(t)
	second := redisReplica(t, first.Addr, 1)
	var current atomic.Pointer[string]
	current.Store(&first.Addr)
	open := func() adapter {
		dial := func(ctx context.Context, kind, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, kind, *current.Load())
		}
		return closing(t, redis.New(redis.Config{RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: []string{first.Addr}, Dialer: dial}}))
	}
	promote := func(server *testenv.Server) {
		harness.Must(t, redisClient(t, server.DSN).Do(t.Context(), "replicaof", "no", "one").Err())
		current.Store(&server.Addr)
	}
	oldest := open()
	send(t, oldest, "order.placed", "on the first")

	harness.Must(t, redisClient(t, second.DSN).ConfigSet(t.Context(), "repl-diskless-sync-delay", "0").Err())
	promote(second)
	host, port, _ := strings.Cut(second.Addr, ":")
	demoted := redisClient(t, first.DSN)
	harness.Must(t, demoted.ReplicaOf(t.Context(), host, port).Err())
	harness.Must(t, demoted.ClientKillByFilter(t.Context(), "type", "normal").Err()) // as Sentinel does
	waitRedisReplicas(t, redisClient(t, second.DSN), 1)
	time.Sleep(refresh) // the count of the replicas expires
	younger := open()
	idle := open()
	send(t, oldest, "order.placed", "on the second")
	send(t, younger, "order.placed", "on the second")
	idle.Audit(t.Context())

	harness.Must(t, second.Kill())
	promote(first)
	promoted := time.Now()
	for _, tr := range []adapter{oldest, younger, idle} {
		send(t, tr, "order.placed", "on the first again")
	}
	t.Logf("sends continued after %v", time.Since(promoted))
	if err := redisSend(t, open(), "from a new instance"); err == nil || !strings.Contains(err.Error(), "CONFIG SET repl-backlog-ttl") {
		t.Errorf("an instance that has started after the promotion gets %v", err)
	}

	harness.Must(t, redisReplica(t, first.Addr, 1).Kill())
	waitRedisAlone(t, first.Addr)
	time.Sleep(refresh)
	if err := redisSend(t, oldest, "without the next replica"); err == nil {
		t.Error("a message is confirmed although the promoted server has lost a replica of its own")
	}
}

// A cluster's client knows each node separately, and has never sent to the promoted one.
func TestRedisClusterTakesMessagesAfterASecondFailover(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := redisCluster(t, 2)
	first, second := nodes[0], nodes[1]
	harness.Must(t, first.client.ConfigSet(t.Context(), "repl-diskless-sync-delay", "0").Err())
	harness.Must(t, second.client.ClusterReplicate(t.Context(), first.id).Err())
	waitReplicaOf := func(primary redisNode) {
		testwait.Eventually(t, "the replica is online", func() bool {
			return strings.Contains(primary.client.Info(t.Context(), "replication").Val(), "state=online")
		})
	}
	waitReplicaOf(first)
	testwait.Eventually(t, "the roles are switched", func() bool { return second.client.Do(t.Context(), "cluster", "failover", "takeover").Err() == nil })
	waitReplicaOf(second)
	tr := redisInCluster(t, 0, nodes...)
	send(t, tr, "order.placed", "on the second")

	harness.Must(t, second.Kill())
	harness.Must(t, first.client.Do(t.Context(), "cluster", "failover", "takeover").Err())
	send(t, tr, "order.placed", "on the first again")
}
