package engine_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

func TestOnlyLargeBatchesAreRecordedConcurrently(t *testing.T) {
	t.Parallel()
	for batch, want := range map[int]time.Duration{500: 2 * time.Second, 100: 4 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			o := open(t, func(c *engine.Config) { c.Batch = batch })
			o.s.onSettle = func(context.Context, []storage.Outcome) error { time.Sleep(time.Second); return nil }
			o.insert(4*batch, 0, 0)
			o.admit()
			begun := time.Now()
			o.Succeeded(time.Hour, o.take()...)
			o.shut()
			if took := time.Since(begun); took != want {
				t.Errorf("four writes of %d rows took %s, want %s", batch, took, want)
			}
			for id, rec := range o.table() {
				if rec.Status != storage.Succeeded {
					t.Fatalf("row %s was not recorded before the executor ended", id)
				}
			}
		})
	}
}

func TestASlowWriteLeavesTheOtherWriterBusy(t *testing.T) {
	t.Parallel()
	for slow := range int64(2) {
		synctest.Test(t, func(t *testing.T) {
			o := open(t, func(c *engine.Config) { c.Batch = 500 })
			var writes atomic.Int64
			o.s.onSettle = func(context.Context, []storage.Outcome) error {
				if writes.Add(1) == slow+1 {
					time.Sleep(2 * time.Second)
				}
				time.Sleep(time.Second)
				return nil
			}
			o.insert(2000, 0, 0)
			o.admit()
			begun := time.Now()
			o.Succeeded(time.Hour, o.take()...)
			o.shut()
			if took := time.Since(begun); took != 3*time.Second {
				t.Errorf("one write of 3 s and three of 1 s took %s, want 3 s", took)
			}
		})
	}
}

func TestRowsAddedTogetherAreTakenAsOneBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q, sizes := engine.NewQueue(unlimited), make(chan int, 2)
		for range 2 {
			go func() {
				_, rs, _ := q.Next(t.Context(), 100)
				sizes <- len(rs)
			}()
		}
		synctest.Wait()
		q.Together(func() {
			for i := range 20 {
				q.Add([]string{"a", "b"}[i%2], row("", i, 0))
				q.Together(func() {}) // an overlapping call, such as for an empty poll
				synctest.Wait()
			}
		})
		if a, b := <-sizes, <-sizes; a != 10 || b != 10 {
			t.Errorf("batches of %d and %d rows, want 10 for each line", a, b)
		}
	})
}
