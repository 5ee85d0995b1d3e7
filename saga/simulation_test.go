package saga

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

const (
	simName  = "sim"
	simGroup = "g"
)

// simulation is a coordinator, two participating services and an operator in virtual time.
// One goroutine makes every decision, so a seed determines the whole run.
type simulation struct {
	ctx    context.Context //nolint:containedctx // the test's
	random *rand.Rand
	trace  []string
	found  []string // the violations, each as "kind: details"
	seen   map[string]int

	shape       string
	retention   time.Duration
	coordinator *service
	banks       [2]*service
	operator    *operator.Operator
	releases    []*release // that run, oldest first
	modes       map[string]mode

	sagas    []*account
	underway []*delivery // not yet in a queue
	healed   bool        // no more faults are injected
}

// GOCAP_SAGA_SEEDS sets the number of seeds, and GOCAP_SAGA_SEED the first.
func TestSimulation(t *testing.T) {
	t.Parallel()
	number := func(name string, otherwise uint64) uint64 {
		if os.Getenv(name) == "" {
			return otherwise
		}
		n, err := strconv.ParseUint(os.Getenv(name), 10, 64)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return n
	}
	first, seeds := number("GOCAP_SAGA_SEED", 1), number("GOCAP_SAGA_SEEDS", 300)
	seeds = testenv.Sized(seeds, min(seeds, 30))
	seen, violations := map[string]int{}, map[string]int{}
	for seed := first; seed < first+seeds; seed++ {
		s := simulate(t, seed)
		for what, n := range s.seen {
			seen[what] += n
		}
		kinds := map[string]bool{}
		for _, text := range s.found {
			kind, _, _ := strings.Cut(text, ":")
			if !kinds[kind] {
				if violations[kind]++; violations[kind] == 1 {
					t.Errorf("GOCAP_SAGA_SEED=%d GOCAP_SAGA_SEEDS=1, steps %s: %s", seed, s.shape, text)
				}
			}
			kinds[kind] = true
		}
		if seeds == 1 {
			t.Log(strings.Join(s.trace, "\n"))
		}
	}
	t.Logf("%d seeds: %v; seeds with violations: %v", seeds, seen, violations)
	for _, what := range []string{
		"completed", "compensated", "retry", "by hand", "resolved after a run", "resolved after expiry", "conflict", "abort", "signal",
		"added field", "new version", "marker expired", "failure after a retry", "retry after the retention", "truncated", "caller's step undone",
	} {
		if seeds >= 300 && seen[what] == 0 {
			t.Errorf("no seed has reached %q", what)
		}
	}
}

func TestSimulationIsDeterministic(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		if first, second := simulate(t, seed), simulate(t, seed); !slices.Equal(first.trace, second.trace) {
			t.Errorf("seed %d has two traces", seed)
		}
	}
}

func simulate(t *testing.T, seed uint64) (s *simulation) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s = &simulation{ctx: t.Context(), random: rand.New(rand.NewPCG(seed, 0)), seen: map[string]int{}, modes: map[string]mode{}} //nolint:gosec // reproducible
		s.shape, s.retention = pick(s, simShapes()), pick(s, []time.Duration{day, day, 365 * day})
		s.setUp()
		s.setMode()
		for range 100 {
			s.event()
		}
		s.heal()
		s.checkEnds()
	})
	return s
}

const day = 24 * time.Hour

func pick[T any](s *simulation, from []T) T { return from[s.random.IntN(len(from))] }

func (s *simulation) chance(percent int) bool { return s.random.IntN(100) < percent }

func (s *simulation) logf(format string, args ...any) {
	s.trace = append(s.trace, time.Now().Format("02 15:04:05 ")+fmt.Sprintf(format, args...))
}

func (s *simulation) violation(kind, format string, args ...any) {
	s.found = append(s.found, kind+": "+fmt.Sprintf(format, args...))
	s.logf("VIOLATION %s", s.found[len(s.found)-1])
}

func (s *simulation) must(err error) {
	if err != nil {
		s.violation("unexpected error", "%v", err)
	}
}

func (s *simulation) services() []*service { return []*service{s.coordinator, s.banks[0], s.banks[1]} }

func (s *simulation) event() {
	switch n := s.random.IntN(100); {
	case n < 30:
		s.deliver(pick(s, s.services()))
	case n < 48:
		s.flow()
	case n < 58:
		s.poll()
	case n < 70:
		s.operate()
	case n < 75 && len(s.sagas) < 3:
		s.start()
	case n < 80:
		s.sleep(time.Duration(s.random.IntN(20)) * time.Second)
	case n < 86:
		s.sleep(pick(s, []time.Duration{2 * time.Minute, 6 * time.Minute, 11 * time.Minute, 11 * time.Minute, 70 * time.Minute}))
		s.poll()
	case n < 87:
		s.sleep(pick(s, []time.Duration{25 * time.Hour, 50 * time.Hour, 4 * day}))
	case n < 92:
		s.setState(pick(s, s.services()), pick(s, []serviceState{up, up, up, paused, stopped}))
	case n < 96:
		s.setMode()
	case n < 98:
		s.intervene()
	default:
		s.rollOut()
	}
}

func (s *simulation) setMode() {
	topic := pick(s, slices.Sorted(maps.Keys(s.modes)))
	s.modes[topic] = pick(s, []mode{works, works, errs, rejects, rejects, middlewareRejects, unusableResult})
	s.logf("%s: %s", topic, s.modes[topic])
}

// flow runs the services for a moment.
func (s *simulation) flow() {
	s.poll()
	for round, active := 0, true; active && round < 8; round++ {
		active = false
		for _, service := range s.services() {
			for n := 0; n < 10 && s.deliver(service); n++ {
				active = true
			}
		}
	}
	s.poll()
}

func (s *simulation) sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	for _, service := range s.services() {
		if service.state != stopped && d > time.Hour {
			s.purge(service)
		}
	}
}

// heal ends all faults, and has the operator repair what is left.
func (s *simulation) heal() {
	s.healed = true
	for topic := range s.modes {
		s.modes[topic] = works
	}
	for _, service := range s.services() {
		s.setState(service, up)
		service.retryFailed()
	}
	s.finishRollout()
	for round := 0; round < 60 && !s.idle(); round++ {
		s.flow()
		for range s.list(NeedsAttention) {
			s.operate()
		}
		s.sleep(time.Duration(round*round*round) * 10 * time.Second)
	}
}

func (s *simulation) idle() bool {
	pending := func(d *delivery) bool { return !d.repeated }
	return len(s.list(Running, Compensating, NeedsAttention)) == 0 && !slices.ContainsFunc(s.underway, pending) &&
		!slices.ContainsFunc(s.services(), func(service *service) bool { return len(service.queue)+len(service.inbox) > 0 })
}

func (s *simulation) list(statuses ...Status) (all []*sagastate.Saga) {
	for _, status := range statuses {
		found, err := s.operator.Sagas(s.ctx, operator.SagaFilter{Status: status})
		s.must(err)
		all = append(all, found...)
	}
	slices.SortFunc(all, func(a, b *sagastate.Saga) int { return strings.Compare(a.ID, b.ID) })
	return all
}

// checkEnds checks that every saga has ended all done or all undone.
func (s *simulation) checkEnds() {
	for _, saga := range s.list(Running, Compensating, NeedsAttention) {
		s.violation("never ends", "saga %s is %s: %s", saga.ID, saga.Status, saga.Problem())
	}
	for _, a := range s.sagas {
		if len(a.ends) != 1 {
			s.violation("not finished once", "saga %s has published the ends %v", a.id, a.ends)
			continue
		}
		s.seen[string(a.ends[0])]++
		for i := range s.shape {
			if s.kind(i) == 'd' && a.ends[0] == Compensated {
				s.seen["caller's step undone"]++
			}
			if got := a.books[i]; !s.balanced(i, got, a.ends[0]) {
				s.violation("money is not conserved", "saga %s is %s, and step %d has %+v", a.id, a.ends[0], i, got)
			}
		}
		if a.aborted && a.ends[0] == Completed && !strings.ContainsAny(s.shape, "fp") {
			s.violation("abort dropped", "saga %s has completed", a.id)
		}
	}
}

func (s *simulation) balanced(step int, b book, end Status) bool {
	if end == Compensated {
		return b.done == b.undone && b.done <= 1 && b.confirmed == 0
	}
	return b.done == 1 && b.undone == 0 && (b.confirmed == 1) == (s.kind(step) == 'c') && b.confirmed <= 1
}

func (s *simulation) kind(step int) byte { return strings.ToLower(s.shape)[step] }
