package ordering

import (
	"context"
	"fmt"
	mrand "math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// size of a run; see run.sh.
type size struct {
	messages, keys, instances, batch, every int
	runs                                    bool // KeyRun and a batch handler
}

func sizeOf(tb testing.TB, s size) size {
	tb.Helper()
	s.messages = fromEnv(tb, "GOCAP_ORDER_MESSAGES", s.messages)
	s.keys = fromEnv(tb, "GOCAP_ORDER_KEYS", s.keys)
	s.instances = fromEnv(tb, "GOCAP_ORDER_INSTANCES", s.instances)
	s.batch = fromEnv(tb, "GOCAP_ORDER_BATCH", s.batch)
	s.every = fromEnv(tb, "GOCAP_ORDER_DISTURB_MS", s.every)
	return s
}

func TestNoInversionOnSQLite(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	run(t, filepath.Join(t.TempDir(), "order.db"), sizeOf(t, size{messages: 500, keys: 50, instances: 3, batch: 25, every: 3500}))
}

func TestNoInversionOnPostgres(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	run(t, harness.NewPostgres(t), sizeOf(t, size{messages: 10_000, keys: 100, instances: 3, batch: 50, every: 3500}))
}

func TestNoInversionOnMongoDB(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	// The transaction of a killed process keeps its documents locked for this long.
	server := testenv.StartMongoDB(t, "transactionLifetimeLimitSeconds=6")
	run(t, harness.MongoURL(t, server.DSN, "order"), sizeOf(t, size{messages: 1000, keys: 20, instances: 3, batch: 10, every: 3500, runs: true}))
}

func TestNoInversionOnRuns(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	run(t, harness.NewPostgres(t), sizeOf(t, size{messages: 3000, keys: 10, instances: 3, batch: 50, every: 3500, runs: true}))
}

// run publishes, disturbs, waits until everything is handled, and checks.
func run(t *testing.T, db string, s size) {
	t.Helper()
	b, err := open(db)
	harness.Must(t, err)
	store := b.store()
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	harness.Must(t, store.Migrate(t.Context()))
	harness.Must(t, b.create(t.Context()))
	seed := fromEnv(t, "GOCAP_ORDER_SEED", int(time.Now().UnixNano()))
	t.Logf("GOCAP_ORDER_SEED=%d: %d messages over %d keys", seed, s.messages, s.keys)
	f := &fleet{
		runs: s.runs, tb: t, db: db, books: b, rng: mrand.New(mrand.NewPCG(uint64(seed), 1)), //nolint:gosec // repeatable on purpose
		each: s.messages / s.keys, batch: s.batch, events: make(chan event, 1000), next: map[string]int{}, left: s.messages / s.keys * s.keys,
	}
	for i := range s.keys {
		f.free = append(f.free, fmt.Sprintf("key-%04d", i))
	}
	for range s.instances {
		f.join()
	}
	begun := time.Now()
	disturb := time.NewTicker(time.Duration(s.every) * time.Millisecond)
	defer disturb.Stop()
	for f.left > 0 {
		select {
		case e := <-f.events:
			f.handle(e)
		case <-disturb.C:
			f.disturb()
		}
		f.give()
	}
	published := time.Since(begun)
	f.finish(disturb.C)
	handled := time.Since(begun)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	f.leave(ctx)
	report := f.check(s)
	t.Logf("%d messages over %d keys: published in %.1f s, all handled after %.1f s (%.0f/s); %d kills, %d leaves, %d joins; %s",
		s.messages, s.keys, published.Seconds(), handled.Seconds(), float64(s.messages)/handled.Seconds(), f.kills, f.leaves, f.joins, report)
}

// finish waits until no row has anything more to do; while there is much to do
// the disturbances go on, and two more come in any case.
func (f *fleet) finish(disturb <-chan time.Time) {
	f.tb.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	more := f.kills + f.leaves + 2
	last, stuck, next := -1, testwait.NewBudget(testwait.Timeout), time.Now()
	for {
		select {
		case e := <-f.events:
			f.handle(e)
		case <-disturb:
			if f.kills+f.leaves < more || last > 20_000 {
				f.disturb()
			}
		case <-tick.C:
			begun := time.Now()
			if begun.Before(next) {
				continue
			}
			unfinished := rows{"expires_at IS NULL", bson.M{"expires": nil}}
			open := f.count(storage.Outbox, unfinished) + f.count(storage.Inbox, unfinished)
			if open == 0 {
				return
			}
			next = time.Now().Add(50 * time.Since(begun)) // the counting reads whole tables
			if open != last {
				last, stuck = open, testwait.NewBudget(testwait.Timeout)
			}
			if stuck.Spent() {
				f.tb.Fatalf("%d rows are stuck", open)
			}
		}
	}
}

func (f *fleet) count(box storage.Box, which rows) int {
	f.tb.Helper()
	n, err := f.books.count(f.tb.Context(), box, which)
	harness.Must(f.tb, err)
	return n
}

// check searches for inversions: within a key, n goes up by one each time, except for the
// messages that fail permanently. What is handled in the inbox transaction has no repeats.
func (f *fleet) check(s size) string {
	f.tb.Helper()
	all, err := f.books.handled(f.tb.Context())
	harness.Must(f.tb, err)
	back, gaps, repeats, handled, key, last := 0, 0, 0, 0, "", 0
	for _, m := range all {
		if m.Key != key {
			key, last = m.Key, 0
		}
		handled++
		want := last + 1
		for (turn{N: want}).rejected() {
			want++
		}
		switch {
		case m.N == last:
			repeats++
		case m.N < last:
			back++
			f.tb.Errorf("inversion of %s: %d after %d", m.Key, m.N, last)
		case m.N != want:
			gaps++
			f.tb.Errorf("gap of %s: %d after %d", m.Key, m.N, last)
		}
		last = max(last, m.N)
	}
	rejected := 0
	for n := 1; n <= f.each; n++ {
		if (turn{N: n}).rejected() {
			rejected += s.keys
		}
	}
	if want := f.each*s.keys - rejected; handled != want {
		f.tb.Errorf("%d were handled, want %d", handled, want)
	}
	if repeats > 0 {
		f.tb.Errorf("%d effects in an inbox transaction are there twice", repeats)
	}
	if got := f.count(storage.Inbox, rows{fmt.Sprintf("status = %d", storage.Failed), bson.M{"status": storage.Failed}}); got != rejected {
		f.tb.Errorf("%d have failed permanently, want %d", got, rejected)
	}
	if got := f.count(storage.Outbox, rows{fmt.Sprintf("status <> %d", storage.Succeeded), bson.M{"status": bson.M{"$ne": storage.Succeeded}}}); got != 0 {
		f.tb.Errorf("%d were not sent", got)
	}
	retried := f.count(storage.Inbox, rows{"retries > 0", bson.M{"retries": bson.M{"$gt": 0}}})
	return fmt.Sprintf("%d handled, %d inversions, %d gaps, %d repeats, %d failed permanently, %d failed at least once", handled, back, gaps, repeats, rejected, retried)
}
