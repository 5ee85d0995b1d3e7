package tx

import (
	"context"
	"fmt"
	"math"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Of TestTwoProcessesPublishToOneFile.
const (
	busyWriters = 4
	busyEach    = 10 // messages of a writer
)

// TestTwoProcessesPublishToOneFile: the publishers of two processes on one file, which read
// first, are not refused while both relay, handle and clean up.
func TestTwoProcessesPublishToOneFile(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	path := harness.SQLitePath(t)
	s, err := harness.NewShop(t.Context(), path) // creates the tables
	harness.Must(t, err)
	store := s.Store
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	harness.RunChildren(t, 2, "busy", "GOCAP_TEST_DB="+path)
	harness.WaitIdle(t, store.DB())
	harness.VerifyShop(t, store.DB())
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM effects"); n != 2*busyWriters*busyEach {
		t.Errorf("%d orders handled, want %d", n, 2*busyWriters*busyEach)
	}
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM handled"); n != 2*busyWriters*busyEach {
		t.Errorf("%d runs of a plain handler, want %d", n, 2*busyWriters*busyEach)
	}
}

// busyChild places its orders and ends when all of its process is done.
func busyChild() {
	ctx := context.Background()
	s, err := harness.NewShop(ctx, os.Getenv("GOCAP_TEST_DB"), func(o *cap.Options) {
		o.FallbackWindow = 15 * time.Second // two processes wait for one another's writes
		o.CollectorCleaningInterval = 20 * time.Millisecond
	})
	harness.Check(err)
	harness.Check(testenv.Started(ctx, s.Bus))
	errs := make(chan error, busyWriters)
	for w := range busyWriters {
		go func() { errs <- readAndPlace(ctx, s, fmt.Sprintf("%s-%d", os.Getenv("GOCAP_TEST_ROUND"), w)) }()
	}
	for range busyWriters {
		harness.Check(<-errs)
	}
	left := int64(math.MaxInt64)
	for progress := true; progress && left > 0; {
		before := left
		progress = testwait.NewBudget(2 * testwait.Timeout).Poll(func() bool {
			harness.Check(s.Store.DB().Raw(harness.PendingRowsSQL).Scan(&left).Error)
			return left < before
		})
	}
	harness.Check(s.Bus.Stop(ctx))
	harness.Check(s.Store.Close())
}

func readAndPlace(ctx context.Context, s *harness.Service, prefix string) error {
	for i := range busyEach {
		id := fmt.Sprintf("%s-%d", prefix, i)
		err := s.Store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			var n int
			if err := tx.Raw("SELECT count(*) FROM orders").Scan(&n).Error; err != nil {
				return err
			}
			return s.Write(ctx, tx, id)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", id, err)
		}
	}
	return nil
}

// serve runs a bus on a SQLite file that waits only so long for its writer.
func serve(t *testing.T, wait time.Duration, opts cap.Options, subs ...subscribe.Subscription) (*cap.Bus, *gorm.DB) {
	t.Helper()
	store, err := sqlite.Open(harness.SQLitePath(t), sqlite.Config{Synchronous: "NORMAL", AllowLoss: true, BusyTimeout: wait})
	harness.Must(t, err)
	t.Cleanup(func() { _ = store.Close() })
	opts.Storage, opts.Transport, opts.Registry, opts.Subscriptions = store, memqueue.New(memqueue.Config{}), &subscribe.Registry{}, subs
	opts.DefaultGroupName, opts.PollInterval = "g", 50*time.Millisecond
	bus, err := cap.New(opts)
	harness.Must(t, err)
	testwait.Eventually(t, "it starts", func() bool {
		err := bus.Start(t.Context())
		if err != nil {
			t.Log(err)
		}
		return err == nil
	})
	t.Cleanup(func() { harness.Stop(t, bus) })
	return bus, store.DB()
}

// publishWhenFree: the bus itself may write for longer than that.
func publishWhenFree(t *testing.T, bus *cap.Bus, msgs ...cap.Outgoing) {
	t.Helper()
	testwait.Eventually(t, "the writer is free", func() bool { return bus.PublishMany(t.Context(), cap.NoTx, msgs...) == nil })
}

// TestWaitingForTheWriterCostsNoAttempt: transactional handlers that are slow
// take turns, and none of them fails for it.
func TestWaitingForTheWriterCostsNoAttempt(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	var open, peak atomic.Int64
	const wait = time.Second // beside handlers the bus writes, too, and who waits for that in vain twice has failed
	bus, db := serve(t, wait, cap.Options{Concurrency: 6, FailedRetryCount: 1}, subscribe.To("t", gormstore.Handle(func(context.Context, *gorm.DB, int) error {
		if n := open.Add(1); n > peak.Load() {
			peak.Store(n)
		}
		time.Sleep(wait + 200*time.Millisecond)
		open.Add(-1)
		return nil
	})))
	msgs := make([]cap.Outgoing, 6)
	for i := range msgs {
		msgs[i] = cap.Outgoing{Topic: "t", Msg: i}
	}
	publishWhenFree(t, bus, msgs...)
	harness.WaitIdle(t, db)
	if n := harness.Int(t, db, "SELECT count(*) FROM cap_received WHERE status = 2 AND retries = 0"); n != len(msgs) || peak.Load() != 1 {
		t.Errorf("%d of %d messages handled at the first attempt, %d at once", n, len(msgs), peak.Load())
	}
}

// A handler that holds the writer fails before it costs the lease, and says why.
func TestHandlerHoldingWriterFailsBeforeLeaseExpires(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	bus, db := serve(t, 100*time.Millisecond, cap.Options{FailedRetryCount: 1, FallbackWindow: 2 * harness.ShortLease}, subscribe.To("t", gormstore.Handle(func(ctx context.Context, _ *gorm.DB, _ int) error {
		<-ctx.Done()
		return ctx.Err()
	})))
	publishWhenFree(t, bus, cap.Outgoing{Topic: "t", Msg: 1})
	harness.WaitIdle(t, db)
	got := harness.Strings(t, db, "SELECT status||' '||retries||' '||last_error FROM cap_received")
	if len(got) != 1 || !strings.HasPrefix(got[0], "3 1 ") || !strings.Contains(got[0], "held the inbox transaction for 3s") {
		t.Errorf("the message ended %q", got)
	}
}

// TestHandlerThatWaitsForItself: it publishes in the inbox transaction while it
// holds one of its own, and SQLite has a single writer.
func TestHandlerThatWaitsForItself(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	reported := make(chan cap.FailedInfo, 1)
	opts := cap.Options{FailedRetryCount: 2, FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) { reported <- info }}
	var db *gorm.DB
	ready := make(chan struct{})
	bus, db := serve(t, 100*time.Millisecond, opts, subscribe.To("t", func(ctx context.Context, _ int) error {
		<-ready
		return db.WithContext(ctx).Transaction(func(*gorm.DB) error {
			return cap.Publish(ctx, nil, "next", 1)
		})
	}))
	close(ready)
	publishWhenFree(t, bus, cap.Outgoing{Topic: "t", Msg: 1})
	select {
	case info := <-reported:
		if info.Attempts != 2 || !strings.Contains(info.LastError, "if the caller holds a transaction") {
			t.Errorf("after %d attempts: %s", info.Attempts, info.LastError)
		}
	case <-time.After(2 * testwait.Timeout):
		t.Error("the message was retried repeatedly, and no failure was reported")
	}
}
