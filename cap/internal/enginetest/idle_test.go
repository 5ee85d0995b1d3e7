package enginetest

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// callCounter counts the calls that concern each table, by method. Heartbeats do not count.
type callCounter struct {
	mu    sync.Mutex
	calls map[storage.Box]map[string]int
}

func (c *callCounter) count(_ context.Context, call faultstore.Call) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if counts := c.calls[call.Box]; counts != nil && call.Method != "Beat" {
		counts[call.Method]++
	}
	return nil
}

// reset returns what was counted since the last call.
func (c *callCounter) reset() map[storage.Box]map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	calls := c.calls
	c.calls = map[storage.Box]map[string]int{storage.Outbox: {}, storage.Inbox: {}}
	return calls
}

// TestIdleBusQueriesOncePerPollInterval: each table, whatever the bus is there for.
func TestIdleBusQueriesOncePerPollInterval(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string]cap.Options{"plain": {}, "locked": {UseStorageLock: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, counter := testrig.NewJournal(), &callCounter{}
				opts.Storage = faultstore.Wrap(testrig.NewStore(), faultstore.Hooks{Before: counter.count})
				r := testrig.Running(t, opts, subscribe.To("a", j.Handler), subscribe.To("b.#", j.Handler, subscribe.Group("g")),
					subscribe.To("c", j.Handler, subscribe.Group("h"), subscribe.Ordered()))
				delay := testenv.Sized(time.Hour, 5*time.Minute)
				if err := r.Publish(t.Context(), cap.NoTx, "b.c", "later", cap.WithDelay(delay)); err != nil {
					t.Fatal(err)
				}
				testrig.Elapse(5500 * time.Millisecond)
				counter.reset()
				testrig.Elapse(time.Minute)
				asked := counter.reset()
				if asked[storage.Inbox]["WaitingBySubscription"] == 1 { // the scan for changed subscriptions, once a minute
					delete(asked[storage.Inbox], "WaitingBySubscription")
				}
				for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
					n := 0
					for _, times := range asked[box] {
						n += times
					}
					if n > 60 || asked[box]["Glance"] < 59 {
						t.Errorf("%v: asked in a minute: %v, want 60 times at most", box, asked[box])
					}
				}
				testrig.Elapse(delay)
				if got := j.All(); len(got) != 1 {
					t.Errorf("handled %v", got)
				}
			})
		})
	}
}

// TestIdleBusFindsUnannouncedRows: rows of a program that only publishes,
// and of an instance that has died.
func TestIdleBusFindsUnannouncedRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		row    func(rec *storage.Record)
		within time.Duration
	}{
		"unowned":             {func(*storage.Record) {}, time.Second},
		"unowned, with a key": {func(rec *storage.Record) { rec.Key = "k" }, time.Second},
		"unowned, delayed":    {func(rec *storage.Record) { rec.Delay = 700 * time.Millisecond }, 1700 * time.Millisecond},
		"of one that dies":    {func(rec *storage.Record) { rec.Owner = 1 }, 17 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j := testrig.NewJournal()
				r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
				for i := range 20 { // at any moment between two pending-work checks
					testrig.Elapse(10*time.Second + time.Duration(i)*61*time.Millisecond)
					rec := outboxRecord("t", `"x"`)
					c.row(rec)
					if rec.Owner != 0 {
						m, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: rec.Version, Lease: 15 * time.Second})
						if err != nil {
							t.Fatal(err)
						}
						rec.Owner = m.Number()
					}
					insert(t, r.Store, rec)
					testrig.Elapse(c.within + 2*time.Millisecond)
					if n := len(j.All()); n != i+1 {
						t.Fatalf("row %d is not handled within %s (%d are)", i, c.within, n)
					}
				}
			})
		})
	}
}

// TestIdleBusMatchesUnmatchedRows: an unmatched row is split within a third
// of a FallbackWindow, and a PollInterval.
func TestIdleBusMatchesUnmatchedRows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler, subscribe.Group("g")))
		testrig.Elapse(10 * time.Second)
		m, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		rec := outboxRecord("t", `"x"`)
		rec.Group, rec.MessageID = "g", "1"
		if _, err := m.Accept(t.Context(), rec); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(6 * time.Second)
		if n := len(j.All()); n != 1 {
			t.Errorf("handled %d times, want once", n)
		}
	})
}

func outboxRecord(topic, body string) *storage.Record {
	return &storage.Record{ID: ids.New(), Version: "v1", Topic: topic, Headers: []byte("{}"), Body: []byte(body)}
}

func insert(t *testing.T, s *memstore.Store, rec *storage.Record) {
	t.Helper()
	tx, err := s.Begin(t.Context())
	if err == nil {
		err = tx.Append(t.Context(), rec)
	}
	if err == nil {
		err = tx.Commit()
	}
	if err != nil {
		t.Fatal(err)
	}
}
