package engine_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// TestQuickRowsOfTwoCrashesWaitForOneRowOfEachSlowSubscription has ten rows in each of three
// subscriptions. A limited one asks for its trial from the worker, and the others from the gate.
func TestQuickRowsOfTwoCrashesWaitForOneRowOfEachSlowSubscription(t *testing.T) {
	t.Parallel()
	const probation, quickWork, rows, quick = time.Minute, 300 * time.Millisecond, 10, "topic0"
	for _, slowWork := range []time.Duration{probation / 2, 3 * probation} {
		for _, limited := range []string{"none", quick, "topic1"} {
			t.Run(fmt.Sprintf("%v/limited=%s", slowWork, limited), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					var quickDone, slowDone atomic.Int64
					var o *fixture
					q := engine.NewQueue(unlimited)
					work := func(r *engine.Row) {
						if len(o.Begin(t.Context(), r)) > 0 {
							t.Errorf("a row of %s was refused", r.Topic)
						}
						if r.Topic == quick {
							time.Sleep(quickWork)
							quickDone.Add(1)
						} else {
							time.Sleep(slowWork)
							slowDone.Add(1)
						}
						o.succeed(r)
					}
					proven := time.Now().Add(probation)
					o = open(t, func(cfg *engine.Config) {
						cfg.Probation = probation
						cfg.Limited = func(rec *storage.Record) bool { return rec.Topic == limited }
						cfg.Start = func(r *engine.Row) {
							q.Add(r.Topic, r)
							q.Next(t.Context(), 1)
							go work(r)
						}
					})
					o.mark = func(rec *storage.Record) { rec.Group = rec.Topic }
					o.orphans(3*rows, 2)
					o.admit()

					time.Sleep(time.Until(proven) + 2*min(slowWork, probation) + rows*quickWork + time.Second)
					if got := quickDone.Load(); got != rows {
						t.Errorf("%d of %d quick rows have run after one trial of each slow subscription", got, rows)
					}
					time.Sleep(time.Hour)
					if got := slowDone.Load(); got != 2*rows {
						t.Errorf("%d of %d slow rows have run", got, 2*rows)
					}
				})
			})
		}
	}
}
