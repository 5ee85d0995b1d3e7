package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// startTime is what the buses get to start, before the clock of a scenario reaches zero.
const startTime = 100 * time.Millisecond

type violationKind string

const (
	lostMessage     violationKind = "loss"
	phantom         violationKind = "phantom"
	wrongTopic      violationKind = "a handler got another topic"
	sentEarly       violationKind = "sent early"
	wrongEffects    violationKind = "not one effect"
	repeatedEffect  violationKind = "repeated effect"
	inversion       violationKind = "order"
	ranInPause      violationKind = "ran during a pause"
	ranWithdrawn    violationKind = "ran after withdrawal"
	ranTerminal     violationKind = "ran after its end"
	miscounted      violationKind = "miscounted attempt"
	wronglyFailed   violationKind = "failed without cause"
	wrongCallbacks  violationKind = "failure callback"
	tenantLeak      violationKind = "tenant leak"
	foreignError    violationKind = "another message's error"
	limitExceeded   violationKind = "limit exceeded"
	lateTakeover    violationKind = "late takeover"
	lateArrival     violationKind = "late arrival"
	lateEnd         violationKind = "late end"
	wrongTimeout    violationKind = "wrong default timeout"
	stuck           violationKind = "stuck"
	busyLoop        violationKind = "busy loop"
	unbalancedSaga  violationKind = "unbalanced saga"
	uncleanStop     violationKind = "unclean stop"
	wrongHealth     violationKind = "health"
	leakedSecret    violationKind = "secret"
	unexpectedError violationKind = "unexpected error"
)

// report collects the violations of a run. It is safe for concurrent use.
type report struct {
	epoch   time.Time
	tracing bool

	guard      sync.Mutex
	violations map[violationKind][]string
	timeline   strings.Builder
}

// now reads the clock of the scenario.
func (r *report) now() time.Duration { return r.timeOf(time.Now()) }

func (r *report) timeOf(t time.Time) time.Duration { return t.Sub(r.epoch) - startTime }

func (r *report) violate(kind violationKind, format string, args ...any) {
	r.guard.Lock()
	defer r.guard.Unlock()
	r.violations[kind] = append(r.violations[kind], fmt.Sprintf(format, args...))
}

func (r *report) violateFor(d *delivery, kind violationKind, format string, args ...any) {
	r.violate(kind, "%v, message %v (%s): %s", d.sub, d.msg, d.msg.behavior, fmt.Sprintf(format, args...))
}

func (r *report) expectNoError(operation string, err error) {
	if err != nil {
		r.violate(unexpectedError, "%s: %v", operation, err)
	}
}

func (r *report) tracef(format string, args ...any) {
	if r.tracing {
		r.guard.Lock()
		defer r.guard.Unlock()
		fmt.Fprintf(&r.timeline, "%12v %s\n", r.now(), fmt.Sprintf(format, args...))
	}
}

// describe returns the first violation of each kind, the scenario, and the timeline if there is one.
func (r *report) describe(test string, seed uint64, sc fmt.Stringer) string {
	var b strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(r.violations)) {
		fmt.Fprintf(&b, "seed %d: %s (1 of %d): %s\n", seed, kind, len(r.violations[kind]), r.violations[kind][0])
	}
	fmt.Fprintf(&b, "scenario:\n%v%s", sc, &r.timeline)
	fmt.Fprintf(&b, "to repeat it with a timeline: %s=%d go test ./internal/testkit/simulation -run '%s$' -count 100 -failfast", seedsVariable, seed, test)
	return b.String()
}
