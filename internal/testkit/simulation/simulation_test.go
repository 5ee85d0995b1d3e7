package simulation

import (
	"context"
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

const (
	// seedsVariable selects one seed, such as 17, or a range, such as 1-20000.
	seedsVariable = "GOCAP_SIMULATION_SEEDS"
	fullSeeds     = 500
	smallSeeds    = 100 // outside the full tier, and with testenv.SmallVariable
	shortSeeds    = 20
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // The live heap is small, so the default collects very often.
	m.Run()
}

func TestSimulation(t *testing.T) {
	t.Parallel()
	runSeeds(t, 1, drawScenario, simulate)
}

func TestSimulationOfReleases(t *testing.T) {
	t.Parallel()
	runSeeds(t, 10, drawPlan, simulatePlan)
}

func TestSimulationOfJobProcesses(t *testing.T) {
	t.Parallel()
	runSeeds(t, 5, drawJobPlan, simulateJobs)
}

func TestSimulationOfSiblingRepairs(t *testing.T) {
	t.Parallel()
	runSeeds(t, 5, drawRepairPlan, simulateRepairs)
}

// runSeeds runs the selected seeds, or else the default number divided by divisor.
func runSeeds[S fmt.Stringer](t *testing.T, divisor uint64, draw func(seed uint64) S, run func(context.Context, S, *report)) {
	t.Helper()
	first, last := seedRange(t, divisor)
	var (
		taken   atomic.Uint64
		workers sync.WaitGroup
		mu      sync.Mutex
		failed  = map[violationKind][]uint64{}
	)
	next := func() uint64 { return first + taken.Add(1) - 1 }
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for seed := next(); seed <= last; seed = next() {
				kinds := runSeed(t, seed, first == last, draw(seed), run)
				mu.Lock()
				for _, kind := range kinds {
					failed[kind] = append(failed[kind], seed)
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	for _, kind := range slices.Sorted(maps.Keys(failed)) {
		seeds := slices.Sorted(slices.Values(failed[kind]))
		t.Logf("%s: %d of %d seeds, first %v", kind, len(seeds), last-first+1, seeds[:min(10, len(seeds))])
	}
}

// runSeed runs a seed as a subtest, and returns the kinds of its violations.
func runSeed[S fmt.Stringer](t *testing.T, seed uint64, tracing bool, sc S, run func(context.Context, S, *report)) []violationKind {
	t.Helper()
	test := t.Name()
	r := &report{tracing: tracing, violations: map[violationKind][]string{}}
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		// Virtual time stops while a goroutine spins or waits for a mutex.
		defer time.AfterFunc(3*time.Minute, func() {
			debug.SetTraceback("all")
			panic(fmt.Sprintf("seed %d does not end:\n%v", seed, sc))
		}).Stop()
		defer func() {
			if p := recover(); p != nil { // synctest panics if goroutines remain.
				r.violate(uncleanStop, "%v", p)
			}
			if len(r.violations) > 0 {
				t.Error("\n" + r.describe(test, seed, sc))
			} else if tracing {
				t.Log("\n" + r.describe(test, seed, sc))
			}
		}()
		synctest.Test(t, func(t *testing.T) { run(t.Context(), sc, r) })
	})
	return slices.Collect(maps.Keys(r.violations))
}

func seedRange(t *testing.T, divisor uint64) (first, last uint64) {
	t.Helper()
	text := os.Getenv(seedsVariable)
	switch {
	case text == "" && testing.Short():
		return 1, shortSeeds / divisor
	case text == "" && testenv.IsFull():
		return 1, testenv.Sized[uint64](fullSeeds, smallSeeds) / divisor
	case text == "":
		return 1, smallSeeds / divisor
	}
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	first, firstErr := strconv.ParseUint(from, 10, 63)
	last, lastErr := strconv.ParseUint(to, 10, 63)
	if firstErr != nil || lastErr != nil || first > last {
		t.Fatalf("%s=%s is neither a seed nor a range such as 1-20000", seedsVariable, text)
	}
	return first, last
}
