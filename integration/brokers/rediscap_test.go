package brokers

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/redis"
)

// capOnRedis runs the commands of CAP's RedisStreamManager, for the group g.
type capOnRedis struct {
	t      *testing.T
	client goredis.UniversalClient
}

func (c capOnRedis) subscribe(stream string) {
	c.t.Helper()
	harness.Must(c.t, c.client.XGroupCreateMkStream(c.t.Context(), stream, "g.v1", "$").Err())
	c.read(stream, "0")
}

func (c capOnRedis) publish(stream string, texts ...string) {
	c.t.Helper()
	pipe := c.client.Pipeline()
	for _, text := range texts {
		headers := fmt.Sprintf(`{"cap-msg-id":%q,"cap-msg-name":%q,"cap-callback-name":null,"cap-senttime":"12/27/2026 10:00:00"}`, cap.NewID(), stream)
		body := strconv.Quote(base64.StdEncoding.EncodeToString([]byte(strconv.Quote(text))))
		pipe.XAdd(c.t.Context(), &goredis.XAddArgs{Stream: stream, Values: []string{"headers", headers, "body", body}})
	}
	_, err := pipe.Exec(c.t.Context())
	harness.Must(c.t, err)
}

func (c capOnRedis) read(stream, from string) []goredis.XMessage {
	c.t.Helper()
	args := &goredis.XReadGroupArgs{Group: "g.v1", Consumer: "g.v1", Streams: []string{stream, from}, Count: 10, Block: -1}
	streams, err := c.client.XReadGroup(c.t.Context(), args).Result()
	if errors.Is(err, goredis.Nil) {
		return nil
	}
	harness.Must(c.t, err)
	return streams[0].Messages
}

func (c capOnRedis) pending(stream string) int64 {
	c.t.Helper()
	summary, err := c.client.XPending(c.t.Context(), stream, "g.v1").Result()
	harness.Must(c.t, err)
	return summary.Count
}

// age gives a pending entry to a consumer, as if that had read it some time ago.
func (c capOnRedis) age(stream, consumer, id string, idle time.Duration) {
	c.t.Helper()
	harness.Must(c.t, c.client.Do(c.t.Context(), "xclaim", stream, "g.v1", consumer, 0, id, "idle", idle.Milliseconds(), "justid").Err())
}

func wantInbox(t *testing.T, store *memstore.Store, n int) {
	t.Helper()
	if got := len(store.Records(storage.Inbox)); got != n {
		t.Errorf("the inbox has %d messages, want %d", got, n)
	}
}

func TestRedisStopLeavesNothingPendingInASharedGroup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, name := range []string{"stop", "pause", "without DotNetCAP", "large entries"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, client := redisConfig(t)
			cfg.DotNetCAP = name != "without DotNetCAP"
			old, stream, texts := capOnRedis{t, client}, cfg.Prefix+"order.placed", numbered("m", 0, 3000)
			if name == "large entries" { // a read takes more of them than it can return
				texts = texts[:300]
				for i := 5; i < len(texts); i += 2 {
					texts[i] += strings.Repeat("x", 200_000)
				}
			}
			old.subscribe(stream)
			old.publish(stream, texts...)
			store, seen, release := newStore(), new(harness.Journal), make(chan struct{})
			start := func() *cap.Bus {
				return harness.StartBus(t, store, closing(t, redis.New(cfg)), func(o *cap.Options) { o.MaxInboxBacklog, o.BatchSize = 10, 20 },
					harness.WithSubscriptions(harness.Subscribe("order.placed", func(ctx context.Context, text string) error {
						<-release
						return seen.Handle(ctx, text)
					})))
			}
			bus := start()
			testwait.Eventually(t, "the receiver holds entries that the bus has no room for", func() bool {
				stored := len(store.Records(storage.Inbox))
				time.Sleep(refresh) // on a slow machine, the stop only comes earlier
				return stored > 10 && stored == len(store.Records(storage.Inbox)) && old.pending(stream) >= 40
			})
			if name == "pause" {
				harness.Must(t, bus.Pause("g"))
				testwait.Eventually(t, "the receiver ends", func() bool { return bus.Health(t.Context()).Groups[0].Receivers == 0 })
			}
			close(release)
			harness.Stop(t, bus)
			if n := old.pending(stream); n > 0 {
				t.Fatalf("%d entries are pending", n)
			}
			taken := len(store.Records(storage.Inbox))
			left := 0
			for n := 1; n > 0; left += n {
				n = len(old.read(stream, ">"))
			}
			if taken+left != len(texts) {
				t.Errorf("Go has %d and CAP %d of %d messages", taken, left, len(texts))
			}
			start()
			seen.Wait(t, taken)
			seen.Exactly(t, texts[:taken])
		})
	}
}

func TestRedisClaimsEntriesOfCAPAfterItsLease(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for configured, limit := range map[time.Duration]time.Duration{0: 5 * time.Minute, time.Hour: time.Hour} {
		cfg, client := redisConfig(t)
		cfg.CAPLease = configured
		old, stream := capOnRedis{t, client}, cfg.Prefix+"order.placed"
		old.subscribe(stream)
		old.publish(stream, append(numbered("in work", 0, 8), "CAP crashed", "Go crashed")...)
		entries := old.read(stream, ">")
		for _, entry := range entries[:8] {
			old.age(stream, "g.v1", entry.ID, limit/2)
		}
		old.age(stream, "g.v1", entries[8].ID, limit)
		old.age(stream, "crashed", entries[9].ID, lease)
		store, seen := newStore(), new(harness.Journal)
		bus := harness.StartBus(t, store, closing(t, redis.New(cfg)), func(o *cap.Options) { o.BatchSize = 2 },
			harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle)))
		seen.WaitFor(t, []string{"CAP crashed", "Go crashed"})
		harness.Stop(t, bus)
		wantInbox(t, store, 2)
	}
}

func TestRedisOrderedGroupWarnsOfCAP(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, client := redisConfig(t)
	var log harness.Journal
	cfg.Logger = journalLogger(&log)
	bus, _ := listen(t, closing(t, redis.New(cfg)), "order.placed", subscribe.Ordered())
	if notes := bus.Health(t.Context()).Notes; mentions(notes, "CAP") {
		t.Errorf("without CAP, Health notes %q", notes)
	}
	capOnRedis{t, client}.read(cfg.Prefix+"order.placed", "0")
	testwait.Eventually(t, "the log has a warning", func() bool { return mentions(log.Entries(), "ordered group is shared") })
	wantNote(t, bus, "ordered group g.v1")
}

func TestRedisWildcardFindsStreamsOfCAP(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "")
	client := redisClient(t, "redis://"+addr)
	for i, cfg := range []redis.Config{{}, {DotNetCAP: true}, {Prefix: "order.[a]*"}} {
		harness.Must(t, client.FlushAll(t.Context()).Err())
		harness.Must(t, client.Eval(t.Context(), "for i = 1, 3000 do redis.call('SET', 'order.' .. i, '') end return 1", nil).Err())
		old, foreign := capOnRedis{t, client}, cfg.Prefix+"order.foreign"
		harness.Must(t, client.XAdd(t.Context(), &goredis.XAddArgs{Stream: foreign, Values: []string{"headers", "{", "body", "of another application"}}).Err())
		old.publish(cfg.Prefix+"order.placed", "before")
		old.subscribe(cfg.Prefix + "order.empty")
		old.publish(cfg.Prefix+"order.placed.eu", "other topic")
		rules := strings.Replace(redisConsumerACL, "~gocap:*", "~*gocap:*", 1) + " +scan"
		bus, seen := listen(t, closing(t, redisAs(t, addr, rules, cfg)), "order.*")
		seen.Wait(t, 1)
		old.publish(cfg.Prefix+"order.paid", "later")
		old.publish(cfg.Prefix+"order.empty", "was empty")
		seen.Wait(t, 3)
		harness.Stop(t, bus)
		seen.Exactly(t, []string{"before", "later", "was empty"})
		if groups := client.XInfoGroups(t.Context(), foreign).Val(); len(groups) > 0 {
			t.Errorf("configuration %d has joined a foreign stream", i)
		}
	}

	capOnRedis{t, client}.publish("audit.placed", "forbidden")
	bus, _ := listen(t, closing(t, redisAs(t, addr, redisConsumerACL+" +scan", redis.Config{DotNetCAP: true})), "*.placed")
	wantNote(t, bus, "audit.placed")
	bus, _ = listen(t, closing(t, redisAs(t, addr, redisConsumerACL, redis.Config{DotNetCAP: true})), "order.*")
	wantNote(t, bus, "cannot find the streams of .NET CAP")
}

func TestRedisClusterWithCAP(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, nodes := t.Context(), shardedRedisCluster(t, 2, 2)
	for _, node := range nodes {
		testwait.Eventually(t, "both nodes have slots", func() bool { return strings.Contains(node.client.ClusterInfo(ctx).Val(), "cluster_size:2") })
		harness.Must(t, node.client.ACLSetUser(ctx, "app", strings.Fields("on >p "+redisConsumerACL+redisOrderedACL+" +xadd +info +config|get +scan +cluster|slots +command")...).Err())
	}
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: []string{nodes[0].Addr}})
	t.Cleanup(func() { _ = client.Close() })
	old := capOnRedis{t, client}

	_, seen := listen(t, redisInCluster(t, 0, nodes...), "order.*")
	old.publish("{o}order.placed", "tagged")
	seen.WaitFor(t, []string{"tagged"})

	cfg := redis.Config{DotNetCAP: true, RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: []string{nodes[0].Addr}, IsClusterMode: true}}
	wantNote(t, harness.Start(t, newBus(t, closing(t, redis.New(cfg)))), "Config.Sharded")
	cfg.Sharded, cfg.Options.Username, cfg.Options.Password = true, "app", "p"
	topics := append(numbered("order.t", 0, 6), "order.{a}1", "order.{a}2")
	for _, topic := range topics[:3] {
		old.publish(topic, topic)
	}
	var plain, ordered harness.Journal
	bus := harness.Start(t, newBus(t, closing(t, redis.New(cfg)), harness.Subscribe("order.*", plain.Handle),
		subscribe.To("order.#", ordered.Handle, subscribe.Group("ordered"), subscribe.Ordered())))
	for _, topic := range topics[3:] {
		old.publish(topic, topic)
	}
	want := slices.Clone(topics)
	for _, topic := range append(topics, "order.new") {
		want = append(want, "ours "+topic)
		harness.Must(t, bus.Publish(ctx, cap.NoTx, topic, "ours "+topic))
	}
	plain.WaitFor(t, want)
	ordered.WaitFor(t, want)
	wantHealthy(t, bus)
	if client.XLen(ctx, "order.new").Val() != 1 || bus.Publish(ctx, cap.NoTx, "order.}", "") == nil {
		t.Error("the stream is not where CAP reads it, or a topic without a possible hash tag was accepted")
	}
	for _, node := range nodes {
		if len(node.client.Keys(ctx, "order.t*").Val()) == 0 {
			t.Errorf("node %s has no stream", node.Addr)
		}
	}
	harness.Stop(t, bus)

	release := make(chan struct{})
	for _, topic := range topics[:2] {
		old.publish(topic, numbered("m", 0, 3000)...)
	}
	busy := harness.StartBus(t, harness.NewStore(t, "sqlite"), closing(t, redis.New(cfg)), func(o *cap.Options) { o.MaxInboxBacklog = 10 },
		harness.WithSubscriptions(harness.Subscribe("order.*", func(context.Context, string) error { <-release; return nil })))
	testwait.Eventually(t, "both receivers hold entries", func() bool { return old.pending(topics[0]) > 0 && old.pending(topics[1]) > 0 })
	close(release)
	harness.Stop(t, busy)
	if n := old.pending(topics[0]) + old.pending(topics[1]); n > 0 {
		t.Errorf("%d entries are pending", n)
	}
	wantRefusal(t, redis.New(redis.Config{Sharded: true}), "Config.Sharded needs")
}

// CAP never deletes an entry, so its streams hold their whole history.
func TestRedisWildcardLeavesTheHistoryOfCAP(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	addr := runRedis(t, "port", "")
	cfg := redis.Config{URL: "redis://" + addr, RefreshInterval: refresh, Retention: time.Millisecond}
	client := redisClient(t, cfg.URL)
	old, ctx := capOnRedis{t, client}, t.Context()
	old.publish("order.placed", "old1", "old2")
	old.publish("order.paid", "old3")
	send(t, closing(t, redis.New(cfg)), "order.own", "own1")
	for _, group := range []string{"g.v1", "stopped.v1"} { // as release 0.2.0 declares them
		harness.Must(t, client.SAdd(ctx, "gocap:patterns:"+group, "order.*").Err())
	}
	time.Sleep(2 * time.Millisecond)                                                                 // the unit of an entry's id
	declare(t, closing(t, redisAs(t, addr, redisConsumerACL, redis.Config{})), "stopped", "order.*") // without SCAN, so g joins for it

	bus, seen := listen(t, closing(t, redis.New(cfg)), "order.*")
	old.publish("order.placed", "new")
	send(t, closing(t, redis.New(cfg)), "order.own", "own2")
	seen.WaitFor(t, []string{"own1", "own2", "new"})
	_, stopped := listen(t, closing(t, redis.New(cfg)), "order.*", subscribe.Group("stopped"), subscribe.Ordered())
	stopped.WaitFor(t, []string{"own1", "own2", "new"})
	testwait.Eventually(t, "our own stream is trimmed", func() bool { return client.XLen(ctx, "order.own").Val() == 1 })
	wantHealthy(t, bus)
	_, fresh := listen(t, closing(t, redis.New(cfg)), "order.*", subscribe.Group("fresh"))
	seen.Exactly(t, []string{"own1", "own2", "new"})
	stopped.Exactly(t, []string{"own1", "own2", "new"})
	fresh.WaitFor(t, []string{"old1", "old2", "old3", "own2", "new"})
}

// CAP leaves an entry that it cannot decode pending forever, and continues.
func TestRedisOrderedGroupSkipsWhatCAPHasAcknowledged(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	cfg, client := redisConfig(t)
	old, stream := capOnRedis{t, client}, cfg.Prefix+"order.placed"
	old.subscribe(stream)
	old.publish(stream, numbered("m", 0, 12)...)
	for i, entry := range old.read(stream, ">") {
		if i != 0 && i != 3 && i != 4 && i != 7 {
			harness.Must(t, client.XAck(t.Context(), stream, "g.v1", entry.ID).Err())
		}
	}
	seen := new(harness.Journal)
	bus := harness.StartBus(t, newStore(), closing(t, redis.New(cfg)), func(o *cap.Options) { o.BatchSize = 1 },
		harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle, subscribe.Ordered())))
	want := []string{"m0", "m3", "m4", "m7", "m10", "m11"}
	seen.WaitFor(t, want)
	harness.Stop(t, bus)
	seen.Exactly(t, want)
	if n := old.pending(stream) + int64(len(old.read(stream, ">"))); n > 0 {
		t.Errorf("%d entries are left for CAP", n)
	}
}
