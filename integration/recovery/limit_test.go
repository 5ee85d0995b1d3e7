package recovery

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const (
	partnerRate, partnerConcurrency = 20, 3
	partnerCall                     = 200 * time.Millisecond
	linkDelay                       = 10 * time.Millisecond
)

// call is a run of a handler in a child.
type call struct {
	topic      string
	child      int
	start, end time.Time
}

// Instances with the documented grants and a slow link are added, killed, frozen and resumed.
//
//nolint:paralleltest // timed tests run alone
func TestTimedLimitsAcrossProcesses(t *testing.T) {
	testenv.Timed(t)
	dsn := restrictedBacklog(t)
	var children []*harness.Child
	add := func() {
		children = append(children, harness.StartChild(t, "limited", "GOCAP_TEST_DB="+dsn))
		children[len(children)-1].Expect("started")
	}
	add()
	add()
	add()
	time.Sleep(2 * time.Second)
	children[0].Signal(os.Kill)
	children[1].Signal(syscall.SIGSTOP)
	frozen := time.Now()
	add()
	time.Sleep(harness.ShortLease + 3*time.Second)
	resumed := time.Now()
	children[1].Signal(syscall.SIGCONT)
	time.Sleep(2 * time.Second)
	steady := time.Now()
	const steadyFor = 15 * time.Second // starts come in bursts, and the ends of this span can miss most of one
	time.Sleep(steadyFor + 2*partnerCall)

	var calls []call
	for i, child := range children {
		child.Signal(os.Kill)
		for line := child.Line(); line != ""; line = child.Line() {
			c, start, end := call{child: i}, int64(0), int64(0)
			_, err := fmt.Sscan(line, &c.topic, &start, &end)
			harness.Must(t, err)
			c.start, c.end = time.Unix(0, start), time.Unix(0, end)
			if i == 1 && c.start.Before(resumed) && c.end.After(frozen) { // a frozen call keeps no permit
				c.end = frozen
			}
			calls = append(calls, c)
		}
	}
	slices.SortFunc(calls, func(a, b call) int { return a.start.Compare(b.start) })
	count := func(topic string, match func(call) bool) (n int) {
		for _, c := range calls {
			if c.topic == topic && match(c) {
				n++
			}
		}
		return n
	}
	starts := func(topic string, from time.Time, span time.Duration) int {
		return count(topic, func(c call) bool { return !c.start.Before(from) && c.start.Sub(from) < span })
	}
	for _, first := range calls {
		if n := starts("rate", first.start, time.Second); n > partnerRate {
			t.Fatalf("%d starts in one second, %s after the freeze", n, first.start.Sub(frozen))
		}
		if n := count("concurrency", func(c call) bool { return !c.start.After(first.start) && c.end.After(first.start) }); n > partnerConcurrency {
			t.Fatalf("%d calls at once, %s after the freeze", n, first.start.Sub(frozen))
		}
	}
	for topic, possible := range map[string]float64{
		"rate": partnerRate * steadyFor.Seconds(), "concurrency": float64(partnerConcurrency * steadyFor / partnerCall),
	} {
		used := float64(starts(topic, steady, steadyFor)) / possible
		if t.Logf("%s: %.2f of the limit is used", topic, used); used < 0.9 {
			t.Errorf("%s: the limit is not used", topic)
		}
		if count(topic, func(c call) bool { return c.child == 1 && c.start.After(resumed) }) == 0 {
			t.Errorf("%s: the resumed instance has started nothing", topic)
		}
	}
}

// restrictedBacklog fills an outbox, and returns the address for a role that cannot change the schema.
func restrictedBacklog(t *testing.T) string {
	t.Helper()
	role := "gocap_" + strings.ToLower(rand.Text()[:12])
	harness.ExecPostgres(t, testenv.Postgres(t), "CREATE ROLE "+role)
	t.Cleanup(func() { harness.ExecPostgres(t, testenv.Postgres(t), "DROP ROLE "+role) })
	dsn := harness.NewPostgres(t)
	store := harness.OpenStore(t, "postgres", dsn, 4)
	harness.Must(t, store.Migrate(t.Context()))
	harness.ExecPostgres(t, dsn, "GRANT SELECT ON cap_migrations TO "+role+
		"; GRANT SELECT, INSERT, UPDATE, DELETE ON cap_published, cap_received, cap_instances, cap_lock, cap_bus_metadata TO "+role)
	for _, topic := range []string{"rate", "concurrency"} {
		harness.PublishRange(t, harness.NewBus(t, store, nil), topic, 0, 900)
	}
	return harness.WithSetting(t, dsn, "role", role)
}

// slowConn delays each request.
type slowConn struct{ net.Conn }

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(linkDelay)
	return c.Conn.Write(p)
}

// limitedChild prints the topic, start and end of each call, until it is killed.
func limitedChild() {
	cfg, err := pgx.ParseConfig(os.Getenv("GOCAP_TEST_DB"))
	harness.Check(err)
	dial := cfg.DialFunc
	cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return slowConn{conn}, err
	}
	pool := stdlib.OpenDB(*cfg)
	pool.SetMaxIdleConns(20)
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), harness.QuietGORM())
	harness.Check(err)
	started := make(chan struct{})
	limited := func(topic string, takes time.Duration, limit subscribe.Option) subscribe.Subscription {
		return harness.Subscribe(topic, func(context.Context, string) error {
			start := time.Now()
			time.Sleep(takes)
			<-started
			harness.Println(topic, start.UnixNano(), time.Now().UnixNano())
			return nil
		}, limit, subscribe.Name(topic))
	}
	bus, err := cap.New(harness.Options(gormstore.New(db, gormstore.Config{}), memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
		limited("rate", 0, subscribe.RateLimit(partnerRate, time.Second)),
		limited("concurrency", partnerCall, subscribe.GlobalConcurrency(partnerConcurrency)),
	), harness.WithShortLease))
	harness.Check(err)
	harness.Check(testenv.Started(context.Background(), bus))
	harness.Println("started")
	close(started)
	_, err = io.Copy(io.Discard, os.Stdin)
	harness.Check(err)
}
