package adopting

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// runService publishes and handles orders on the brokers of GOCAP_TEST_BROKERS, of which the first
// sends. After an interrupt, it prints "drained" once Health says so of the second.
func runService() {
	ctx, name, quiet := context.Background(), os.Getenv("GOCAP_TEST_NAME"), slog.New(slog.NewTextHandler(harness.LogOutput(), nil))
	store, err := harness.Open("postgres", os.Getenv("GOCAP_TEST_DSN"), 8)
	harness.Check(err)
	brokers := map[string]transport.Transport{
		"rabbitmq": rabbitmq.New(rabbitmq.Config{URL: os.Getenv("GOCAP_TEST_RABBITMQ"), Exchange: name, Logger: quiet}),
		"kafka":    kafka.New(kafka.Config{Brokers: os.Getenv("GOCAP_TEST_KAFKA"), Partitions: 2, SessionTimeout: 6 * time.Second, Logger: quiet}),
	}
	first, second, both := strings.Cut(os.Getenv("GOCAP_TEST_BROKERS"), "+")
	tr := brokers[first]
	if both {
		tr = cutover.New(cutover.Config{SendTo: tr, AlsoReceive: brokers[second], QuietPeriod: time.Second, Logger: quiet})
	}
	handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, id string) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ($1)", id)
		return err
	})
	bus, err := cap.New(harness.Options(store, tr, harness.WithSubscriptions(subscribe.To(name, handler, subscribe.Group(name))), harness.WithShortLease))
	harness.Check(err)
	harness.Check(testenv.Started(ctx, bus))
	asked := make(chan os.Signal, 1)
	signal.Notify(asked, os.Interrupt)
	go func() {
		<-asked
		for !harness.Mentions(bus.Health(ctx).Notes, "is drained") {
			time.Sleep(100 * time.Millisecond)
		}
		harness.Println("drained")
	}()
	go func() {
		for range time.Tick(10 * time.Millisecond) {
			_ = store.DB().Transaction(func(tx *gorm.DB) error { // fails once the table "open" is dropped
				id := cap.NewID()
				return errors.Join(tx.Exec("INSERT INTO orders SELECT ? FROM open", id).Error, bus.Publish(ctx, tx, name, id))
			})
		}
	}()
	harness.Println("started")
	bufio.NewScanner(os.Stdin).Scan()
	_ = bus.Stop(ctx) // an incomplete stop is like a kill
}

func TestRabbitMQToKafkaAndBack(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	r, dsn := newRabbit(t), harness.NewPostgres(t)
	name := r.name("")
	r.name(".v1")
	admin := kadm.NewClient(kafkaClient(t, name))
	store := harness.OpenStore(t, "postgres", dsn, 2)
	db := store.DB()
	harness.ExecPostgres(t, dsn, "CREATE TABLE orders (id text); CREATE TABLE effects (id text); CREATE TABLE open AS SELECT 1")
	count := func(table string) int { return harness.Int(t, db, "SELECT count(*) FROM "+table) }

	var instances [2]*harness.Child
	rollOut := func(brokers string) { // one instance is killed, and the other is stopped
		for i, old := range instances {
			if old != nil && i == 0 {
				old.Kill()
			} else if old != nil {
				harness.Must(t, old.Wait())
			}
			instances[i] = harness.StartChild(t, "service", "GOCAP_TEST_BROKERS="+brokers, "GOCAP_TEST_NAME="+name, "GOCAP_TEST_DSN="+dsn,
				"GOCAP_TEST_RABBITMQ="+r.url, "GOCAP_TEST_KAFKA="+testenv.Kafka(t))
			instances[i].Expect("started")
			before := count("orders")
			testwait.Eventually(t, "orders are placed", func() bool { return count("orders") > before+50 })
		}
	}
	wantHandled := func() {
		last := harness.Strings(t, db, "SELECT max(id) FROM orders")[0]
		testwait.WhileProgressing(t, "the orders so far are handled", func() int { return harness.Int(t, db, "SELECT count(*) FROM effects WHERE id <= ?", last) }, func() bool {
			return harness.Int(t, db, "SELECT count(*) FROM (SELECT id FROM orders WHERE id <= ? EXCEPT SELECT id FROM effects) missing", last) == 0
		})
	}
	rollOut("rabbitmq")
	for _, move := range [][2]string{{"rabbitmq", "kafka"}, {"kafka", "rabbitmq"}} {
		rollOut(move[0] + "+" + move[1])
		rollOut(move[1] + "+" + move[0])
		for _, instance := range instances {
			instance.Signal(os.Interrupt)
			instance.Expect("drained")
		}
		testwait.Eventually(t, "the lease of the killed instance on the old broker has expired", func() bool {
			live, err := store.Instances(t.Context(), storage.Outbox, "v1")
			return err == nil && len(live) == 2
		})
		rollOut(move[1])
		wantHandled() // the way back must not pick up what was left behind
	}
	harness.ExecPostgres(t, dsn, "DROP TABLE open")
	wantHandled()
	harness.WaitIdle(t, db)
	harness.SameElements(t, harness.Strings(t, db, "SELECT id FROM effects"), harness.Strings(t, db, "SELECT id FROM orders"))
	ends, err := admin.ListEndOffsets(t.Context(), name)
	harness.Must(t, err)
	records := ends[name][0].Offset + ends[name][1].Offset
	if t.Logf("%d orders, with %d records in Kafka", count("orders"), records); records == 0 {
		t.Error("nothing went through Kafka")
	}
}

func TestMessageThroughBothBrokersIsHandledOnce(t *testing.T) {
	t.Parallel()
	a, b := memqueue.New(memqueue.Config{}), memqueue.New(memqueue.Config{})
	tr := cutover.New(cutover.Config{SendTo: a, AlsoReceive: b})
	_, j := harness.Listen(t, tr, "t")
	twice := harness.Message("t", "twice")
	for i, queue := range []*memqueue.Queue{a, b} {
		harness.Must(t, errors.Join(queue.Send(t.Context(), []*transport.Message{twice, harness.Message("t", fmt.Sprint(i))})...))
	}
	wantExactly(t, j, "twice", "0", "1")
	wantRefusal(t, harness.MemoryBus(t, tr, harness.Subscribe("t", j.Handle, subscribe.BrokerRetry(1, time.Second))), "BrokerRetry")
}
