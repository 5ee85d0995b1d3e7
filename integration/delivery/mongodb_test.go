package delivery

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// mongoDeployment is instances with a client each, on one database and memqueue.
type mongoDeployment struct {
	t     *testing.T
	url   string
	queue *memqueue.Queue
}

func newMongoDeployment(t *testing.T) mongoDeployment {
	t.Helper()
	testenv.Full(t)
	return mongoDeployment{t, harness.NewMongoDB(t), memqueue.New(memqueue.Config{})}
}

func (d mongoDeployment) store() harness.Store {
	return harness.OpenAnyStore(d.t, harness.MongoDB, d.url, 0)
}

// start starts n instances at once, and returns one of them.
func (d mongoDeployment) start(n int, change ...func(*cap.Options)) *cap.Bus {
	buses, errs := make([]*cap.Bus, n), make([]error, n)
	for i := range buses {
		buses[i] = harness.NewBus(d.t, d.store(), d.queue, change...)
		d.t.Cleanup(func() { harness.Stop(d.t, buses[i]) })
	}
	harness.Concurrently(n, n, func(i int) { errs[i] = testenv.Started(d.t.Context(), buses[i]) })
	for _, err := range errs {
		harness.Must(d.t, err)
	}
	return buses[0]
}

func TestMongoDBLimitsConcurrencyAcrossInstances(t *testing.T) {
	t.Parallel()
	d := newMongoDeployment(t)
	var handled harness.Journal
	var running atomic.Int64
	bus := d.start(3, harness.WithSubscriptions(harness.Subscribe("t", func(ctx context.Context, id string) error {
		defer running.Add(-1)
		if n := running.Add(1); n > 2 {
			t.Errorf("%d calls run at once", n)
		}
		time.Sleep(20 * time.Millisecond) // long enough to overlap
		return handled.Handle(ctx, id)
	}, subscribe.GlobalConcurrency(2))))
	want := harness.PublishRange(t, bus, "t", 0, 60)
	harness.WaitStoreIdle(t, d.store())
	handled.Exactly(t, want)
}

//nolint:paralleltest // timed tests run alone
func TestTimedMongoDBLimitsTheRateAcrossInstances(t *testing.T) {
	testenv.Timed(t)
	d := newMongoDeployment(t)
	var handled harness.Journal
	bus := d.start(3, harness.WithSubscriptions(harness.Subscribe("t", handled.Handle, subscribe.RateLimit(6, 500*time.Millisecond))))
	begun := time.Now()
	want := harness.PublishRange(t, bus, "t", 0, 24)
	handled.Wait(t, len(want))
	if took := time.Since(begun); took < 1500*time.Millisecond {
		t.Errorf("four intervals of starts took only %s", took)
	}
	harness.WaitStoreIdle(t, d.store())
	handled.Exactly(t, want)
}

func TestMongoDBSharesTheBacklogWithNewInstances(t *testing.T) {
	t.Parallel()
	d := newMongoDeployment(t)
	var handled harness.Journal
	joined := make(chan struct{})
	var once sync.Once
	first := d.start(1, harness.WithSubscriptions(harness.Subscribe("t", func(ctx context.Context, id string) error {
		select {
		case <-joined:
		case <-t.Context().Done():
		}
		return handled.Handle(ctx, id)
	}, subscribe.Concurrency(1))))
	want := harness.PublishRange(t, first, "t", 0, 100)
	inbox := harness.MongoDatabase(t, d.url).Collection("cap_received")
	testwait.Eventually(t, "the first instance has received all", func() bool {
		n, err := inbox.CountDocuments(t.Context(), bson.D{})
		return err == nil && int(n) == len(want)
	})
	d.start(1, harness.WithSubscriptions(harness.Subscribe("t", func(ctx context.Context, id string) error {
		once.Do(func() { close(joined) })
		return handled.Handle(ctx, id)
	})))
	harness.WaitStoreIdle(t, d.store())
	handled.Exactly(t, want)
}

func TestMongoDBWithStorageLockAndCollector(t *testing.T) {
	t.Parallel()
	d := newMongoDeployment(t)
	var handled harness.Journal
	bus := d.start(3, harness.WithSubscriptions(harness.Subscribe("t", handled.Handle)), func(o *cap.Options) {
		o.UseStorageLock = true
		o.SucceedMessageExpiredAfter, o.CollectorCleaningInterval, o.CollectorBatchSize = 100*time.Millisecond, 50*time.Millisecond, 7
	})
	publisher := harness.NewBus(t, d.store(), nil) // its rows have no owner
	harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "t", "later", cap.WithDelay(time.Hour)))
	want := harness.PublishRange(t, publisher, "t", 0, 100)
	handled.Wait(t, len(want))
	db := harness.MongoDatabase(t, d.url)
	count := func(collection string) int64 {
		n, err := db.Collection(collection).CountDocuments(t.Context(), bson.D{})
		harness.Must(t, err)
		return n
	}
	testwait.Eventually(t, "only the delayed message is left", func() bool { return count("cap_published") == 1 && count("cap_received") == 0 })
	handled.Exactly(t, want)
	if count("cap_locks") == 0 {
		t.Error("no lock was taken")
	}
	testwait.Eventually(t, "the bus is healthy", func() bool { return bus.Health(t.Context()).OK })
}
