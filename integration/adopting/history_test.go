package adopting

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

// change is an event in the history of a product.
type change struct {
	ID, Topic, Product, Price string
}

func changeTopics() []string {
	return []string{"product.created", "product.updated", "product.deleted"}
}

// historyOf creates products, updates each twice in a row, and deletes every third.
func historyOf(from, to int) (changes []change) {
	for i, product := range numbers(from, to) {
		for step, topic := range []int{0, 1, 1, 2} {
			if topic < 2 || i%3 == 0 {
				changes = append(changes, change{ID: rand.Text(), Topic: changeTopics()[topic], Product: product, Price: strconv.Itoa(step)})
			}
		}
	}
	return changes
}

// applyChange leaves a different table if a product's changes are reordered, repeated or lost.
func applyChange(ctx context.Context, tx *sql.Tx, c change) (err error) {
	switch c.Topic {
	case "product.created":
		_, err = tx.ExecContext(ctx, "INSERT INTO products VALUES ($1, $2)", c.Product, c.Price)
	case "product.updated":
		_, err = tx.ExecContext(ctx, "UPDATE products SET prices = prices || $2 WHERE id = $1", c.Product, c.Price)
	default:
		_, err = tx.ExecContext(ctx, "DELETE FROM products WHERE id = $1", c.Product)
	}
	if err == nil {
		_, err = tx.ExecContext(ctx, "INSERT INTO applied VALUES ($1)", c.ID)
	}
	return err
}

// runCatalog is the service of the guide. It kills itself in the middle of a transaction after CRASH_AFTER changes.
func runCatalog() {
	store, err := harness.Open("postgres", os.Getenv("DSN"), 8)
	harness.Check(err)
	crashAfter, err := strconv.ParseInt(os.Getenv("CRASH_AFTER"), 10, 64)
	harness.Check(err)
	var calls atomic.Int64
	handle := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, c change) error {
		err := applyChange(ctx, tx, c)
		if calls.Add(1) == crashAfter {
			harness.Println("crashing")
			os.Exit(1)
		}
		return err
	})
	opts := harness.Options(store, nil, catalogBroker(os.Getenv("BROKER"), os.Getenv("ADDRESS"), os.Getenv("NAME")))
	for _, topic := range changeTopics() {
		opts.Subscriptions = append(opts.Subscriptions, harness.Subscribe(topic, handle, subscribe.Sequential("products")))
	}
	bus, err := cap.New(opts)
	harness.Check(err)
	harness.Check(bus.Start(context.Background()))
	harness.Println("started")
	_, _ = io.Copy(io.Discard, os.Stdin)
	harness.Check(bus.Stop(context.Background()))
}

// catalog is the database and the queue of one deployment.
type catalog struct {
	plainBroker

	t     *testing.T
	dsn   string
	store *gormstore.Store
	sent  int
}

func newCatalog(t *testing.T, broker plainBroker) *catalog {
	t.Helper()
	c := &catalog{plainBroker: broker, t: t, dsn: harness.NewPostgres(t)}
	c.store = harness.OpenStore(t, "postgres", c.dsn, 4)
	harness.ExecPostgres(t, c.dsn, "CREATE TABLE products (id text, prices text); CREATE TABLE applied (id text)")
	return c
}

func (c *catalog) send(changes []change) {
	for _, ch := range changes {
		body, err := json.Marshal(ch)
		harness.Must(c.t, errors.Join(err, c.publish(ch, body)))
	}
	c.sent += len(changes)
}

// startOld runs the service without gocap.
func (c *catalog) startOld() (stop func()) {
	db, err := c.store.DB().DB()
	harness.Must(c.t, err)
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan error, 1)
	go func() {
		done <- c.consume(ctx, func(body []byte) error {
			tx, err := db.BeginTx(context.WithoutCancel(ctx), nil)
			if err != nil {
				return err
			}
			var ch change
			err = json.Unmarshal(body, &ch)
			return errors.Join(err, applyChange(context.WithoutCancel(ctx), tx, ch), tx.Commit())
		})
	}()
	stop = sync.OnceFunc(func() { cancel(); harness.Must(c.t, <-done) })
	c.t.Cleanup(stop)
	return stop
}

func (c *catalog) startNew(crashAfter int) *harness.Child {
	child := harness.StartChild(c.t, "catalog", "DSN="+c.dsn, "BROKER="+c.kind, "ADDRESS="+c.address, "NAME="+c.name, "CRASH_AFTER="+strconv.Itoa(crashAfter))
	child.Expect("started")
	return child
}

func (c *catalog) awaitApplied(n int) {
	testwait.Eventually(c.t, "the changes are applied", func() bool {
		return harness.Int(c.t, c.store.DB(), "SELECT count(DISTINCT id) FROM applied") >= n
	})
}

func (c *catalog) finalTables() []string {
	c.awaitApplied(c.sent)
	return harness.Strings(c.t, c.store.DB(), "SELECT id || ' ' || prices FROM products UNION ALL SELECT id FROM applied ORDER BY 1")
}

func TestMovedServiceEndsWithTheSameTables(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, open := range map[string]func(*testing.T) plainBroker{"rabbitmq": plainRabbit, "kafka": plainKafka, "nats": plainNATS} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			unchanged, moved := newCatalog(t, open(t)), newCatalog(t, open(t))
			unchanged.startOld()
			send := func(from, to int) {
				changes := historyOf(from, to)
				unchanged.send(changes)
				moved.send(changes)
			}
			compare := func(after string) {
				if got, want := moved.finalTables(), unchanged.finalTables(); !slices.Equal(got, want) {
					wrong := slices.DeleteFunc(slices.Clone(got), func(row string) bool { return slices.Contains(want, row) })
					t.Fatalf("after %s, the tables have %d rows, want %d; these differ: %q", after, len(got), len(want), wrong)
				}
			}

			stopOld := moved.startOld()
			send(0, 20)
			moved.awaitApplied(moved.sent)
			first, second := moved.startNew(0), moved.startNew(0)
			send(20, 150)
			stopOld()
			send(150, 200)
			compare("a rollout")

			harness.Must(t, errors.Join(first.Wait(), second.Wait()))
			send(200, 500)
			first, second = moved.startNew(0), moved.startNew(0)
			compare("a backlog")

			send(500, 600)
			first.Kill()
			second.Kill()
			send(600, 800)
			moved.startNew(150).Expect("crashing")
			moved.startNew(0)
			moved.startNew(0)
			compare("kills")
		})
	}
}
