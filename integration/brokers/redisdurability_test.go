package brokers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/transporttest"
)

const (
	stockRedis    = "appendonly no\nappendfsync everysec"
	hiddenConfig  = "\nrename-command CONFIG \"\""
	hostedRedis   = stockRedis + "\nrepl-diskless-sync-delay 0" + hiddenConfig
	evictingRedis = "maxmemory 1gb\nmaxmemory-policy allkeys-lru"
)

func TestRedisStartRefusesServerThatLosesMessages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ server, refusal string }{
		"stock":                   {stockRedis, "`redis-server --appendonly yes --appendfsync always`"},
		"flushing each second":    {"appendfsync everysec", "`redis-server --appendfsync always`"},
		"not flushing in rewrite": {"no-appendfsync-on-rewrite yes", "--no-appendfsync-on-rewrite no"},
		"evicting":                {evictingRedis, "--maxmemory-policy noeviction"},
		"evicting without CONFIG": {evictingRedis + hiddenConfig, "without CONFIG GET"},
		"no memory limit":         {"maxmemory-policy allkeys-lru", "--maxmemory-policy noeviction"},
		"stock without CONFIG":    {hostedRedis, "Config.AllowLoss"},
		"without CONFIG":          {hiddenConfig, "without CONFIG GET"},
		"hiding a slow flush":     {"appendfsync everysec" + hiddenConfig, "without CONFIG GET"},
		"without INFO":            {`rename-command INFO ""`, "without INFO"},
		"without WAIT":            {`rename-command WAIT ""`, ""},
		"volatile policy":         {"maxmemory 1gb\nmaxmemory-policy volatile-lru", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := redis.Config{URL: "redis://" + runRedis(t, "port", c.server), RefreshInterval: refresh}
			if c.refusal != "" {
				wantRefusal(t, redis.New(cfg), c.refusal)
				cfg.AllowLoss = true
			}
			roundTrip(t, redis.New(cfg))
		})
	}
}

// A primary that restarts empty also empties its replica.
func TestRedisReplicaIsNoSubstituteForTheAppendOnlyFile(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", stockRedis)
	redisReplica(t, addr, 1)
	for _, replicas := range []int{0, 1} {
		wantRefusal(t, redis.New(redis.Config{URL: "redis://" + addr, Replicas: replicas}), "--appendonly yes --appendfsync always")
	}
}

func TestRedisIsAcceptedAfterTheCommandOfItsRefusal(t *testing.T) {
	t.Parallel()
	url := "redis://" + runRedis(t, "port", stockRedis+"\nno-appendfsync-on-rewrite yes\n"+evictingRedis)
	refusal := closing(t, redis.New(redis.Config{URL: url})).Verify(t.Context())
	command := regexp.MustCompile("`redis-cli (.*?)`").FindStringSubmatch(fmt.Sprint(refusal))
	if command == nil {
		t.Fatalf("Verify returned %v", refusal)
	}
	run(t, "", "redis-cli", append([]string{"-u", url}, strings.Fields(command[1])...)...)
	roundTrip(t, redis.New(redis.Config{URL: url, RefreshInterval: refresh}))
}

// Upstash's policy also evicts keys that do not expire.
func TestRedisRefusesAnUnknownEvictionPolicy(t *testing.T) {
	t.Parallel()
	addr := runRedis(t, "port", "maxmemory-policy volatile-random")
	dial := func(_ context.Context, kind, addr string) (net.Conn, error) {
		// A reply must keep its length, so the name of the next field gives way.
		return rewriter{":volatile-random\r\nallo", ":optimistic-volatile\r\n"}.Dial(kind, addr)
	}
	wantRefusal(t, redis.New(redis.Config{Options: &goredis.UniversalOptions{Addrs: []string{addr}, Dialer: dial}}), "maxmemory-policy optimistic-volatile;")
}

func TestRedisBackupHoldsUpNoSend(t *testing.T) {
	t.Parallel()
	url := "redis://" + runRedis(t, "port", "repl-diskless-sync-delay 0")
	run(t, "", "redis-cli", "-u", url, "--rdb", filepath.Join(t.TempDir(), "backup.rdb"))
	if backlog := redisClient(t, url).InfoMap(t.Context()).Item("Replication", "repl_backlog_active"); backlog != "1" {
		t.Fatalf("after the backup, repl_backlog_active is %q", backlog)
	}
	harness.Must(t, redisSend(t, closing(t, redis.New(redis.Config{URL: url})), "at the first attempt"))
}

func TestRedisWaitsForNoListenerThatNeverAcknowledges(t *testing.T) {
	t.Parallel()
	// Only a copy from the disk starts the stream of commands without an acknowledgement.
	url := "redis://" + runRedis(t, "port", "repl-diskless-sync no")
	listener := exec.CommandContext(t.Context(), testenv.Program(t, "redis-cli"), "-u", url, "--replica") //nolint:gosec // the test chooses the arguments
	harness.Must(t, listener.Start())
	t.Cleanup(func() { _ = listener.Wait() })
	client := redisClient(t, url)
	testwait.Eventually(t, "INFO lists the listener", func() bool {
		return strings.Contains(client.InfoMap(t.Context()).Item("Replication", "slave0"), "port=0,state=online,offset=0,")
	})
	harness.Must(t, redisSend(t, closing(t, redis.New(redis.Config{URL: url})), "at the first attempt"))
}

// Until the primary's next write, a new replica has the offset of a listener.
func TestRedisWaitsForAReplicaThatHasSeenNoWrite(t *testing.T) {
	t.Parallel()
	addr := runRedis(t, "port", "repl-diskless-sync-delay 0\nrepl-ping-replica-period 3600\nrepl-timeout 7200")
	link := testenv.NewHole(t, addr)
	runRedis(t, "port", "replicaof "+strings.Replace(link.Addr, ":", " ", 1))
	client := redisClient(t, "redis://"+addr)
	testwait.Eventually(t, "the replica is online", func() bool {
		return strings.Contains(client.InfoMap(t.Context()).Item("Replication", "slave0"), "state=online,offset=0,")
	})
	link.Swallow()
	wantRefusal(t, redisAs(t, addr, redisPublisherACL, redis.Config{}), "WAIT")
}

func TestRedisKillLosesNothing(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartRedis(t)
	tr := closing(t, redis.New(redis.Config{URL: server.DSN, RefreshInterval: refresh}))
	publisher := harness.Start(t, newBus(t, tr))
	want := harness.PublishRange(t, publisher, "order.placed", 0, 100)
	waitSent(t, publisher)
	harness.Must(t, server.Kill())
	harness.Must(t, server.Start(t.Context()))
	_, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, want)
}

func TestRedisKillDuringSendsLosesNoConfirmedMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartRedis(t)
	tr := closing(t, redis.New(redis.Config{URL: server.DSN}))
	harness.Must(t, tr.Verify(t.Context()))
	var confirmed harness.Journal
	var senders sync.WaitGroup
	for sender := range 8 {
		senders.Go(func() {
			for i := 0; redisSend(t, tr, fmt.Sprint(sender, "-", i)) == nil; i++ {
				confirmed.Add(fmt.Sprint(sender, "-", i))
			}
		})
	}
	confirmed.Wait(t, 100)
	harness.Must(t, server.Kill())
	senders.Wait()
	harness.Must(t, server.Start(t.Context()))
	_, seen := listen(t, closing(t, redis.New(redis.Config{URL: server.DSN})), "order.placed")
	seen.WaitFor(t, confirmed.Entries())
}

// The replica misses the last writes of its primary, and has no replica of its own afterwards.
func TestRedisFailoverLosesNothing(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	primary := testenv.StartRedis(t)
	link := testenv.NewHole(t, primary.Addr)
	replica := redisReplica(t, link.Addr, 1)
	var current atomic.Pointer[string]
	current.Store(&primary.Addr)
	dial := func(ctx context.Context, kind, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, kind, *current.Load())
	}
	tr := closing(t, redis.New(redis.Config{RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: []string{primary.Addr}, Dialer: dial}}))
	publisher := harness.Start(t, newBus(t, tr))
	want := harness.PublishRange(t, publisher, "order.placed", 0, 50)
	waitSent(t, publisher)

	link.Swallow()
	client := redisClient(t, primary.DSN)
	stored := client.XLen(t.Context(), "order.placed").Val()
	want = append(want, harness.PublishRange(t, publisher, "order.placed", 50, 100)...)
	testwait.Eventually(t, "the primary has messages that the replica lacks", func() bool {
		return client.XLen(t.Context(), "order.placed").Val() > stored
	})
	harness.Must(t, primary.Kill())
	harness.Must(t, redisClient(t, replica.DSN).Do(t.Context(), "replicaof", "no", "one").Err())
	current.Store(&replica.Addr)
	bus, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, want)
	wantHealthy(t, publisher, bus)
}

// Sentinel promotes the replica while the old primary still takes writes.
func TestRedisPlannedFailoverLosesNothing(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	primary := runRedis(t, "port", "")
	replica := redisReplica(t, primary, 1)
	addr := runRedis(t, "port", "sentinel monitor main "+strings.Replace(primary, ":", " ", 1)+" 1", "--sentinel")
	sentinel := goredis.NewSentinelClient(&goredis.Options{Addr: addr})
	t.Cleanup(func() { _ = sentinel.Close() })
	tr := closing(t, redis.New(redis.Config{RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: []string{addr}, MasterName: "main"}}))
	publisher := harness.Start(t, newBus(t, tr))
	want := harness.PublishRange(t, publisher, "order.placed", 0, 1)
	waitSent(t, publisher)

	testwait.Eventually(t, "Sentinel starts the failover", func() bool { return sentinel.Failover(t.Context(), "main").Err() == nil })
	testwait.Eventually(t, "the failover ends", func() bool {
		time.Sleep(refresh) // so that the transport counts the replicas for each message
		want = append(want, harness.PublishRange(t, publisher, "order.placed", len(want), len(want)+1)...)
		return strings.HasSuffix(replica.Addr, ":"+sentinel.Master(t.Context(), "main").Val()["port"])
	})
	_, seen := listen(t, closing(t, redis.New(redis.Config{URL: replica.DSN})), "order.placed")
	seen.WaitFor(t, want)
}

// The sender is idle while the replica is promoted, so no WAIT of its own fails.
func TestRedisOldPrimaryConfirmsNothingAfterAPromotion(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "")
	client := redisClient(t, "redis://"+addr)
	replica := redisReplica(t, addr, 1)
	tr := closing(t, redis.New(redis.Config{URL: "redis://" + addr, RefreshInterval: refresh}))
	send(t, tr, "order.placed", "before")
	stored := client.XLen(t.Context(), "order.placed").Val()
	harness.Must(t, redisClient(t, replica.DSN).Do(t.Context(), "replicaof", "no", "one").Err())
	testwait.Eventually(t, "the replica has left", func() bool { return client.InfoMap(t.Context()).Item("Replication", "connected_slaves") == "0" })
	time.Sleep(refresh) // the count of the replicas expires
	if err := redisSend(t, tr, "after"); !errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("Send returned %v", err)
	}
	if n := client.XLen(t.Context(), "order.placed").Val(); n != stored {
		t.Errorf("%d copies are stored", n-stored)
	}
}

func TestRedisWaitsWhileAReplicaIsConnected(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "")
	tr := closing(t, redis.New(redis.Config{URL: "redis://" + addr, RefreshInterval: refresh}))
	harness.Must(t, redisSend(t, tr, "alone"))

	link := testenv.NewHole(t, addr)
	replica := redisReplica(t, link.Addr, 1)
	link.Swallow()
	testwait.Eventually(t, "a send waits for the new replica", func() bool { return errors.Is(redisSend(t, tr, ""), transport.ErrUnavailable) })
	harness.Must(t, redisSend(t, closing(t, redis.New(redis.Config{URL: "redis://" + addr, AllowLoss: true})), "hasty"))

	harness.Must(t, replica.Kill())
	link.Open()
	waitRedisAlone(t, addr)
	redisReplica(t, addr, 1)
	testwait.Eventually(t, "the transport recovers", func() bool { return tr.Check(t.Context()) == nil })
	harness.Must(t, redisSend(t, tr, "replicated"))
}

func TestRedisClusterWaitsForItsReplica(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := redisCluster(t, 2)
	primary, replica := nodes[0], nodes[1]
	harness.Must(t, primary.client.ConfigSet(t.Context(), "repl-diskless-sync-delay", "0").Err())
	harness.Must(t, replica.client.ClusterReplicate(t.Context(), primary.id).Err())
	waitRedisReplicas(t, primary.client, 1)
	tr := redisInCluster(t, 0, nodes...)
	send(t, tr, "order.placed", "replicated")
	harness.Must(t, replica.client.Do(t.Context(), "client", "pause", time.Hour.Milliseconds(), "write").Err())
	if err := redisSend(t, tr, "waiting"); !errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("Send returned %v", err)
	}
	harness.Must(t, replica.client.ClientUnpause(t.Context()).Err())
	send(t, tr, "order.placed", "waiting")
}

func TestRedisOnlySendersNeedWait(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "")
	redisReplica(t, addr, 1)
	wantRefusal(t, redisAs(t, addr, redisPublisherACL, redis.Config{}), "WAIT")
	bus, seen := listen(t, closing(t, redisAs(t, addr, redisConsumerACL+" +info", redis.Config{})), "order.placed")
	publisher := harness.Start(t, newBus(t, closing(t, redisAs(t, addr, redisPublisherACL+" +wait", redis.Config{}))))
	seen.WaitFor(t, harness.PublishRange(t, publisher, "order.placed", 0, 1))
	wantHealthy(t, publisher, bus)
}

func TestRedisSenderNeedsInfo(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "")
	const blind = redisPublisherACL + " -info"
	wantRefusal(t, redisAs(t, addr, blind, redis.Config{}), "+info")
	wantRefusal(t, redisAs(t, addr, blind+" +wait", redis.Config{Replicas: 1}), "+info")
	wantRefusal(t, redis.New(redis.Config{URL: "redis://" + runRedis(t, "port", `rename-command INFO ""`)}), "INFO")

	// The server may have been down at Start.
	if err := redisSend(t, closing(t, redisAs(t, addr, blind, redis.Config{})), "waiting"); !errors.Is(err, transport.ErrBusy) {
		t.Errorf("Send returned %v", err)
	}
	_, seen := listen(t, closing(t, redisAs(t, addr, redisConsumerACL, redis.Config{})), "order.placed")
	publisher := harness.Start(t, newBus(t, closing(t, redisAs(t, addr, blind, redis.Config{AllowLoss: true}))))
	want := harness.PublishRange(t, publisher, "order.placed", 0, 1)
	seen.WaitFor(t, want)
	seen.Exactly(t, want)
}

// INFO does not show appendfsync, so the narrowest user would otherwise have the weakest check.
func TestRedisSenderNeedsConfigGet(t *testing.T) {
	t.Parallel()
	const blind = redisPublisherACL + " -config|get"
	addr := runRedis(t, "port", "appendfsync everysec")
	wantRefusal(t, redisAs(t, addr, redisPublisherACL, redis.Config{}), "appendfsync everysec")
	wantRefusal(t, redisAs(t, addr, blind, redis.Config{}), "grant +config|get")
	wantRefusal(t, redisAs(t, addr, blind+" +wait", redis.Config{Replicas: 1}), "grant +config|get")
	wantRefusal(t, redisAs(t, addr, "~* +@all -@dangerous", redis.Config{}), "+config|get")

	_, seen := listen(t, closing(t, redisAs(t, addr, redisConsumerACL+" +info", redis.Config{})), "order.placed")
	hasty := harness.Start(t, newBus(t, closing(t, redisAs(t, addr, blind, redis.Config{AllowLoss: true}))))
	want := harness.PublishRange(t, hasty, "order.placed", 0, 1)
	harness.Must(t, redisClient(t, "redis://"+addr).ConfigSet(t.Context(), "appendfsync", "always").Err())
	publisher := harness.Start(t, newBus(t, closing(t, redisAs(t, addr, redisPublisherACL, redis.Config{}))))
	want = append(want, harness.PublishRange(t, publisher, "order.placed", 1, 2)...)
	seen.WaitFor(t, want)
	seen.Exactly(t, want)

	hosted := runRedis(t, "port", hostedRedis)
	wantRefusal(t, redisAs(t, hosted, "~order.* ~gocap:topics +xadd +sadd +info +wait", redis.Config{Replicas: 1}), "without CONFIG GET")
	harness.Must(t, closing(t, redisAs(t, hosted, redisConsumerACL+" +info", redis.Config{})).Verify(t.Context()))
}

func waitRedisAlone(t *testing.T, addr string) {
	t.Helper()
	client := redisClient(t, "redis://"+addr)
	testwait.Eventually(t, "the replica has left", func() bool { return client.InfoMap(t.Context()).Item("Replication", "connected_slaves") == "0" })
}

func TestRedisServiceStartsWhileTheReplicaIsGone(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "")
	harness.Must(t, redisReplica(t, addr, 1).Kill())
	waitRedisAlone(t, addr)
	bus, seen := listen(t, closing(t, redis.New(redis.Config{URL: "redis://" + addr, RefreshInterval: refresh})), "order.placed")
	want := harness.PublishRange(t, bus, "order.placed", 0, 3)
	wantReason(t, bus, "lost its replica")
	redisReplica(t, addr, 1)
	seen.WaitFor(t, want)
}

func TestRedisWaitsForALostReplicaUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "repl-diskless-sync-delay 0")
	url := "redis://" + addr
	client := redisClient(t, url)
	open := func() adapter {
		return closing(t, redis.New(redis.Config{URL: url, RefreshInterval: refresh}))
	}
	idle := open()
	harness.Must(t, redisSend(t, idle, "before the replica"))
	replica := redisReplica(t, addr, 1)
	busy := open()
	send(t, busy, "order.placed", "replicated")
	harness.Must(t, replica.Kill())
	waitRedisAlone(t, addr)
	time.Sleep(refresh) // the counts of the replicas expire
	stored := client.XLen(t.Context(), "order.placed").Val()

	// Each refusal takes a WAIT of several seconds, so the last ones come long after the replica has left.
	wantWait := func(name string, tr adapter) error {
		err := redisSend(t, tr, name)
		if !errors.Is(err, transport.ErrUnavailable) || !strings.Contains(err.Error(), "lost its replica") {
			t.Fatalf("Send of the %s transport returned %v", name, err)
		}
		return err
	}
	refusal := wantWait("busy", busy)
	_ = wantWait("idle", idle)
	_ = wantWait("new", open())
	harness.Must(t, client.ConfigResetStat(t.Context()).Err())
	_ = wantWait("newest", open())
	_ = wantWait("busy", busy)
	if n := client.XLen(t.Context(), "order.placed").Val(); n != stored {
		t.Errorf("%d copies are stored", n-stored)
	}

	commands := regexp.MustCompile("`redis-cli (.*?)`").FindAllStringSubmatch(refusal.Error(), -1)
	run(t, "", "redis-cli", append([]string{"-u", url}, strings.Fields(commands[0][1])...)...)
	testwait.Eventually(t, "sends continue", func() bool { return redisSend(t, busy, "alone") == nil })
	harness.Must(t, client.ConfigSet(t.Context(), "repl-backlog-ttl", "3600").Err())
	run(t, "", "redis-cli", append([]string{"-u", url}, strings.Fields(commands[1][1])...)...)
	run(t, "", "redis-cli", "-u", url, "--rdb", filepath.Join(t.TempDir(), "backup.rdb"))
	for _, tr := range []adapter{busy, idle, open()} {
		harness.Must(t, redisSend(t, tr, "after a backup"))
	}
}

func TestRedisPromotedReplicaTakesMessagesAtOnce(t *testing.T) {
	t.Parallel()
	replica := redisReplica(t, runRedis(t, "port", "repl-diskless-sync-delay 0"), 1)
	harness.Must(t, redisClient(t, replica.DSN).Do(t.Context(), "replicaof", "no", "one").Err())
	harness.Must(t, redisSend(t, closing(t, redis.New(redis.Config{URL: replica.DSN})), "at the first attempt"))
}

func TestRedisShardsAreCheckedOneByOne(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	nodes := shardedRedisCluster(t, 2, 2)
	cfg := redis.Config{DotNetCAP: true, Sharded: true, Options: &goredis.UniversalOptions{Addrs: []string{nodes[0].Addr}, IsClusterMode: true}}
	for _, node := range nodes {
		harness.Must(t, node.client.Do(t.Context(), "config", "set", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru").Err())
		wantRefusal(t, redis.New(cfg), "noeviction")
		harness.Must(t, node.client.ConfigSet(t.Context(), "maxmemory-policy", "noeviction").Err())
		harness.Must(t, node.client.ConfigSet(t.Context(), "appendfsync", "everysec").Err())
		wantRefusal(t, redis.New(cfg), "appendfsync everysec")
		harness.Must(t, node.client.ConfigSet(t.Context(), "appendfsync", "always").Err())
	}
}

// BenchmarkRedisReplica shows the cost of waiting for a replica, which AllowLoss turns off.
func BenchmarkRedisReplica(b *testing.B) {
	for _, replicas := range []int{0, 1} {
		settings := []string{"repl-diskless-sync-delay=0", "save=''"}
		primary := testenv.StartRedis(b, settings...)
		client := goredis.NewClient(&goredis.Options{Addr: primary.Addr})
		b.Cleanup(func() { _ = client.Close() })
		if replicas > 0 {
			testenv.StartRedis(b, append(settings, "replicaof="+strings.Replace(primary.Addr, ":", " ", 1))...)
			waitRedisReplicas(b, client, 1)
		}
		for _, allowLoss := range []bool{true, false} {
			b.Run(fmt.Sprintf("replicas=%d/AllowLoss=%t", replicas, allowLoss), func(b *testing.B) {
				transporttest.Bench(b, func(b *testing.B) transport.Transport {
					b.Helper()
					harness.Must(b, client.FlushAll(b.Context()).Err())
					tr := redis.New(redis.Config{URL: primary.DSN, AllowLoss: allowLoss})
					b.Cleanup(func() { harness.Must(b, tr.Close()) })
					return tr
				})
			})
		}
	}
}

func TestRedisFirstSendAfterAPromotionWaitsToo(t *testing.T) {
	t.Parallel()
	addr := runRedis(t, "port", "")
	primary, replica := redisClient(t, "redis://"+addr), redisReplica(t, addr, 1)
	harness.Must(t, redisClient(t, replica.DSN).Do(t.Context(), "replicaof", "no", "one").Err())
	testwait.Eventually(t, "the replica has left", func() bool { return primary.InfoMap(t.Context()).Item("Replication", "connected_slaves") == "0" })
	tr := closing(t, redis.New(redis.Config{URL: "redis://" + addr}))
	if err := tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "first")})[0]; err == nil {
		t.Error("the old primary has confirmed a message")
	}
}
