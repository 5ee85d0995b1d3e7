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

const (
	trialProbation, quickWork = time.Minute, 300 * time.Millisecond
	rowsPerTopic, quickTopic  = 10, "topic0"
)

// runTrials admits rows of two crashes in three subscriptions, and returns when their probation has ended.
// The limited subscription begins its trials on a worker, and the others in the gate.
func runTrials(t *testing.T, limited string, handle func(*fixture, *engine.Row)) *fixture {
	t.Helper()
	var o *fixture
	q := engine.NewQueue(unlimited)
	proven := time.Now().Add(trialProbation)
	o = open(t, func(cfg *engine.Config) {
		cfg.Probation = trialProbation
		cfg.Limited = func(rec *storage.Record) bool { return rec.Topic == limited }
		cfg.Start = func(r *engine.Row) {
			q.Add(r.Topic, r)
			q.Next(t.Context(), 1)
			go func() {
				began := time.Now()
				if len(o.Begin(t.Context(), r)) > 0 {
					t.Errorf("a row of %s was refused", r.Topic)
				}
				if wait := time.Since(began); wait > 0 {
					t.Errorf("a row of %s held its worker and permit for %v while it waited for its turn", r.Topic, wait)
				}
				handle(o, r)
			}()
		}
	})
	o.mark = func(rec *storage.Record) { rec.Group = rec.Topic }
	o.orphans(3*rowsPerTopic, 2)
	o.admit()
	time.Sleep(time.Until(proven))
	return o
}

func TestQuickRowsOfTwoCrashesWaitForOneTurnOfEachSlowSubscription(t *testing.T) {
	t.Parallel()
	for _, slowWork := range []time.Duration{trialProbation / 2, 3 * trialProbation} {
		for _, limited := range []string{"none", quickTopic, "topic1"} {
			t.Run(fmt.Sprintf("%v/limited=%s", slowWork, limited), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					const firstWork = 2 * trialProbation / 3 // one long row must not cost the subscription its turn
					var quick, slow atomic.Int64
					runTrials(t, limited, func(o *fixture, r *engine.Row) {
						switch {
						case r.Topic != quickTopic:
							time.Sleep(slowWork)
							slow.Add(1)
						case quick.Add(1) == 1:
							time.Sleep(firstWork)
						default:
							time.Sleep(quickWork)
						}
						o.succeed(r)
					})
					time.Sleep(2*trialProbation + firstWork + rowsPerTopic*quickWork + time.Second)
					if got := quick.Load(); got != rowsPerTopic {
						t.Errorf("%d of %d quick rows have started after one turn of each slow subscription", got, rowsPerTopic)
					}
					time.Sleep(time.Hour)
					if got := slow.Load(); got != 2*rowsPerTopic {
						t.Errorf("%d of %d slow rows have run", got, 2*rowsPerTopic)
					}
				})
			})
		}
	}
}

// TestRowsThatReturnOnEveryPollDoNotKeepTheTurn releases rows unchanged, as a postponed callback is.
func TestRowsThatReturnOnEveryPollDoNotKeepTheTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Int64
		o := runTrials(t, "none", func(o *fixture, r *engine.Row) {
			switch {
			case r.Topic != quickTopic:
				time.Sleep(trialProbation)
				slow.Add(1)
			case slow.Load() < 2*rowsPerTopic:
				time.Sleep(5 * time.Second)
				o.Release(r)
				return
			}
			o.succeed(r)
		})
		for end := time.Now().Add(4 * rowsPerTopic * trialProbation); time.Now().Before(end); time.Sleep(5 * time.Second) {
			o.admit()
		}
		if got := slow.Load(); got != 2*rowsPerTopic {
			t.Errorf("%d of %d slow rows have run", got, 2*rowsPerTopic)
		}
		time.Sleep(time.Hour)
	})
}
