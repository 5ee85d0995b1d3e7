package shards_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestMain(m *testing.M) { harness.Main(m, map[string]func(){"instance": instance}) }

// order is the Nth message of a customer. Customers 0 to 9 are in shard 0, and so on.
type order struct{ Customer, N int }

const customersPerShard = 10

func record(group string, opts ...subscribe.Option) subscribe.Subscription {
	return subscribe.To("order", gormstore.Handle(func(_ context.Context, tx *gorm.DB, o order) error {
		return tx.Exec("INSERT INTO effects (grp, customer, n) VALUES (?, ?, ?)", group, o.Customer, o.N).Error
	}), append(opts, subscribe.Group(group))...)
}

// instance runs until it is killed. DATABASES begins with the home database.
func instance() {
	rabbit := harness.OpenRabbit(os.Getenv("BROKER"), os.Getenv("VERSION"))
	cfg := capshard.Config{Shards: map[string]storage.Storage{}, ShardOf: func(_ context.Context, m *cap.Message) (string, error) {
		customer, err := strconv.Atoi(m.Headers[transport.HeaderKey])
		return strconv.Itoa(customer / customersPerShard), err
	}}
	for i, dsn := range strings.Fields(os.Getenv("DATABASES")) {
		store, err := harness.Open("postgres", dsn, 6)
		harness.Check(err)
		if i == 0 {
			cfg.Options = harness.Options(store, nil, rabbit.Options, harness.WithSubscriptions(
				record("plain"), record("unordered", subscribe.Unordered()), record("ordered", subscribe.Ordered())))
		} else {
			cfg.Shards[strconv.Itoa(i-1)] = store
		}
	}
	harness.WithShortLease(&cfg.Options)
	cfg.Options.FailedRetryCount, cfg.Options.FailedRetryInterval = 10_000, time.Second
	set, err := capshard.New(cfg)
	harness.Check(err)
	harness.Check(set.Start(context.Background()))
	harness.Println("started")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// cluster is two instances, three shards of which the second is behind a link, and their publisher.
type cluster struct {
	t         *testing.T
	rabbit    *harness.Rabbit
	dsns      []string
	dbs       []*gorm.DB // like dsns, beginning with the home database
	link      *testenv.Hole
	instances [2]*harness.Child
	sent      [3]int // to each customer of a shard
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{t: t, rabbit: harness.NewRabbit(t)}
	for range 1 + len(c.sent) {
		dsn := harness.NewPostgres(t)
		db := harness.OpenStore(t, "postgres", dsn, 2).DB()
		harness.Must(t, db.Exec("CREATE TABLE effects (seq serial, grp text, customer int, n int)").Error)
		c.dsns, c.dbs = append(c.dsns, dsn), append(c.dbs, db)
	}
	address, err := url.Parse(c.dsns[2])
	harness.Must(t, err)
	c.link = testenv.NewHole(t, address.Host)
	address.Host = c.link.Addr
	c.dsns[2] = address.String()
	return c
}

// replace kills an instance, and starts one that knows the first shards.
func (c *cluster) replace(i, shards int) {
	if c.instances[i] != nil {
		c.instances[i].Kill()
	}
	c.instances[i] = harness.StartChild(c.t, "instance", "BROKER="+c.rabbit.URL, "VERSION="+c.rabbit.Version, "DATABASES="+strings.Join(c.dsns[:1+shards], " "))
	c.instances[i].Expect("started")
}

// send sends ten messages to each customer of the first shards, and then a fifth of them again.
func (c *cluster) send(shards int) {
	var batches [][]*cap.Message
	for range 10 {
		var batch []*cap.Message
		for customer := range shards * customersPerShard {
			m := harness.Message("order", "")
			m.Headers[transport.HeaderKey], m.Headers[transport.HeaderSentTime] = strconv.Itoa(customer), time.Now().UTC().Format(time.RFC3339)
			m.Body = fmt.Appendf(nil, `{"Customer":%d,"N":%d}`, customer, c.sent[customer/customersPerShard])
			batch = append(batch, m)
		}
		for shard := range shards {
			c.sent[shard]++
		}
		batches = append(batches, batch)
	}
	for _, batch := range append(batches, batches[0], batches[9]) {
		harness.Must(c.t, errors.Join(c.rabbit.ForVersion(c.rabbit.Version).Send(c.t.Context(), batch)...))
	}
}

func (c *cluster) await(shard int, groups ...string) {
	c.t.Helper()
	count := func() int {
		return harness.Int(c.t, c.dbs[1+shard], "SELECT count(DISTINCT (grp, customer, n)) FROM effects WHERE grp IN ?", groups)
	}
	testwait.WhileProgressing(c.t, fmt.Sprint("the effects of shard ", shard), count, func() bool { return count() >= len(groups)*customersPerShard*c.sent[shard] })
}

func (c *cluster) awaitHome(condition string) {
	c.t.Helper()
	testwait.Eventually(c.t, "a row in the home inbox", func() bool {
		return harness.Int(c.t, c.dbs[0], "SELECT count(*) FROM cap_received WHERE "+condition) > 0
	})
}

// verify waits for all messages, and checks that each has one effect, in its shard and its order.
func (c *cluster) verify(shards int) {
	c.t.Helper()
	for shard, db := range c.dbs[1 : 1+shards] {
		c.await(shard, "plain", "unordered", "ordered")
		harness.WaitIdle(c.t, c.dbs[0])
		harness.WaitIdle(c.t, db)
		extra := harness.Int(c.t, db, "SELECT count(*) FROM effects") - 3*customersPerShard*c.sent[shard]
		misplaced := harness.Int(c.t, db, "SELECT count(*) FROM effects WHERE customer / ? <> ?", customersPerShard, shard)
		reordered := harness.Int(c.t, db, `SELECT count(*) FROM (SELECT n, row_number() OVER (PARTITION BY grp, customer ORDER BY seq) - 1 AS place
			FROM effects WHERE grp <> 'unordered') AS e WHERE n <> place`)
		if extra != 0 || misplaced != 0 || reordered != 0 {
			c.t.Fatalf("shard %d: %d extra, %d misplaced and %d reordered effects", shard, extra, misplaced, reordered)
		}
	}
}

func TestOneEffectThroughKillsAnOutageAndANewShard(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	c := newCluster(t)
	c.replace(0, 2)
	c.replace(1, 2)
	for i := range 4 { // a fifth crash could fail a message permanently
		c.send(2)
		c.replace(i%2, 2)
	}
	c.verify(2)

	c.link.Swallow()
	c.send(2)
	c.awaitHome("expires_at IS NULL")
	c.replace(0, 2) // it starts without the shard
	c.send(2)
	c.await(0, "unordered") // a group that keeps the order of its keys may wait for the other shard
	c.link.Open()
	c.send(2)
	c.replace(1, 2)
	c.verify(2)

	c.send(3)
	c.awaitHome("retries > 0 AND ordering_key IS NOT NULL")
	for i := range 3 {
		c.replace(i%2, 3)
		c.send(3)
	}
	c.verify(3)
	t.Logf("%v messages for each customer; %d rows in the home inbox", c.sent, harness.Int(t, c.dbs[0], "SELECT count(*) FROM cap_received"))
}
