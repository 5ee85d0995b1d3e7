package brokers

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/redis"
)

const earlyDeletion = "deleted early"

// smallRedis is a server with a maxmemory of 8 MB.
type smallRedis struct {
	t      *testing.T
	cfg    redis.Config
	client *goredis.Client
	log    harness.LogBuffer
}

func newSmallRedis(t *testing.T) *smallRedis {
	t.Helper()
	testenv.Slow(t)
	url := "redis://" + runRedis(t, "port", "maxmemory 8mb")
	s := &smallRedis{t: t, client: redisClient(t, url)}
	s.cfg = redis.Config{URL: url, RefreshInterval: refresh, Logger: slog.New(slog.NewTextHandler(&s.log, nil))}
	return s
}

func (s *smallRedis) open() adapter { return closing(s.t, redis.New(s.cfg)) }

// fill sends until the server refuses a message, and returns that error with the number of stored ones.
func (s *smallRedis) fill(tr adapter) (stored int, _ error) {
	for ; ; stored++ {
		if err := redisSend(s.t, tr, strings.Repeat("x", 100<<10)); err != nil {
			return stored, err
		}
	}
}

// awaitMaintenance waits until a receiver has looked at its streams several times.
func (s *smallRedis) awaitMaintenance() {
	calls := func() (n int) {
		_, _ = fmt.Sscanf(s.client.InfoMap(s.t.Context(), "commandstats").Item("Commandstats", "cmdstat_xinfo|consumers"), "calls=%d", &n)
		return n
	}
	before := calls()
	testwait.Eventually(s.t, "the streams are maintained", func() bool { return calls() >= before+4 })
}

func (s *smallRedis) wantKept(entries int) {
	s.t.Helper()
	s.awaitMaintenance()
	if n := s.client.XLen(s.t.Context(), "order.placed").Val(); n != int64(entries) || strings.Contains(s.log.String(), earlyDeletion) {
		s.t.Errorf("%d of %d entries are left, and the log is %q", n, entries, s.log.String())
	}
}

func TestRedisBurstAboveMaxmemoryDrains(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		count, size int
		stream      string
	}{
		"small messages":  {count: 1200, size: 10 << 10},
		"large messages":  {count: 12, size: 1 << 20}, // the server is below its limit whenever it has refused one
		"a shared stream": {count: 120, size: 100 << 10, stream: "all"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSmallRedis(t)
			s.cfg.Stream = c.stream
			var plain, ordered harness.Journal
			consumer := harness.Start(t, newBus(t, s.open(), parcels("g", &plain), parcels("ordered", &ordered)))
			publisher := harness.Start(t, newBus(t, s.open()))
			want := publishParcels(t, publisher, "a", c.count, c.size)
			for _, seen := range []*harness.Journal{&plain, &ordered} {
				seen.Wait(t, len(want))
				seen.Exactly(t, want)
			}
			wantHealthy(t, publisher, consumer)
			if !strings.Contains(s.log.String(), earlyDeletion) {
				t.Errorf("the log is %q", s.log.String())
			}
		})
	}
}

func TestRedisDeletesOnlyTheOldestEntriesWhileItIsFull(t *testing.T) {
	t.Parallel()
	s := newSmallRedis(t)
	tr := s.open()
	stored, _ := s.fill(tr)
	_, seen := listen(t, s.open(), "order.placed")
	seen.Wait(t, stored)
	s.wantKept(stored) // nothing has been refused since the receiver began

	more, _ := s.fill(tr)
	testwait.Eventually(t, "entries are deleted", func() bool { return strings.Contains(s.log.String(), earlyDeletion) })
	s.awaitMaintenance()
	if left := s.client.XLen(t.Context(), "order.placed").Val(); left < int64(stored+more)/2 {
		t.Errorf("%d of %d entries are left", left, stored+more)
	}
}

func TestRedisKeepsEntriesBesideOtherDataThatNearlyFillsIt(t *testing.T) {
	t.Parallel()
	s := newSmallRedis(t)
	bus, seen := listen(t, s.open(), "order.placed")
	for i, used := 0, 0; used < 8<<20/100*93; i++ {
		harness.Must(t, s.client.Set(t.Context(), fmt.Sprint("cache", i), strings.Repeat("x", 20<<10), 0).Err())
		_, err := fmt.Sscan(s.client.InfoMap(t.Context(), "memory").Item("Memory", "used_memory"), &used)
		harness.Must(t, err)
	}
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 50))
	s.wantKept(50)
}

func TestRedisKeepsAChosenRetentionWhileItIsFull(t *testing.T) {
	t.Parallel()
	s := newSmallRedis(t)
	s.cfg.Retention = time.Hour
	tr := s.open()
	_, seen := listen(t, tr, "order.placed")
	stored, _ := s.fill(tr)
	seen.Wait(t, stored)
	more, err := s.fill(tr)
	s.wantKept(stored + more)
	if !strings.Contains(err.Error(), "lower their Config.Retention") {
		t.Errorf("Send returned %v", err)
	}
}

func TestRedisReceiverNeedsOnlyInfoToFreeAFullServer(t *testing.T) {
	t.Parallel()
	s := newSmallRedis(t)
	receiver := redisAs(t, s.client.Options().Addr, redisConsumerACL+" +info", redis.Config{})
	_, seen := listen(t, closing(t, receiver), "order.placed")
	tr := s.open()
	stored, err := s.fill(tr)
	if !strings.Contains(err.Error(), "+info") {
		t.Errorf("Send returned %v", err)
	}
	seen.Wait(t, stored)
	send(t, tr, "order.placed", strings.Repeat("x", 1<<20))
}

func TestRedisBurstOfOneMessageForEachTopicDrains(t *testing.T) {
	t.Parallel()
	s := newSmallRedis(t)
	var plain, ordered harness.Journal
	consumer := harness.Start(t, newBus(t, s.open(), parcels("g", &plain), parcels("ordered", &ordered)))
	publisher := harness.Start(t, newBus(t, s.open()))
	var want []string
	for round := range 2 { // the second adds to streams that have been emptied
		for i := range 24 {
			p := parcel{fmt.Sprint(round, " ", i), make([]byte, 375<<10)}
			harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, fmt.Sprint("order.topic", i), p))
			want = append(want, p.ID)
		}
		plain.WaitFor(t, want)
		ordered.WaitFor(t, want)
	}
	plain.Exactly(t, want)
	ordered.Exactly(t, want)
	wantHealthy(t, publisher, consumer)
	if strings.Contains(s.log.String(), "level=ERROR") {
		t.Errorf("the log is %q", s.log.String())
	}
}

func TestRedisErrorOfAFullServerPointsToARetiredGroup(t *testing.T) {
	t.Parallel()
	s := newSmallRedis(t)
	tr := s.open()
	declare(t, s.open(), "retired", "order.placed")
	_, seen := listen(t, tr, "order.placed")
	send(t, tr, "order.placed", "first")
	seen.Wait(t, 1)
	s.awaitMaintenance()
	stored, err := s.fill(tr)
	if text := err.Error(); !strings.Contains(text, "retired.v1") || !strings.Contains(text, "XINFO GROUPS") {
		t.Errorf("Send returned %v", err)
	}
	s.wantKept(1 + stored)

	harness.Must(t, s.client.Del(t.Context(), "gocap:patterns:retired.v1").Err())
	harness.Must(t, s.client.XGroupDestroy(t.Context(), "order.placed", "retired.v1").Err())
	send(t, tr, "order.placed", strings.Repeat("x", 1<<20))
}
