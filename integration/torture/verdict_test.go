package torture

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
)

// What the checker can find. It is told facts and knows nothing of how they came
// about.
const (
	loss       = "loss"            // something that was committed has not had what is to come of it
	phantom    = "phantom"         // there is something of a message whose transaction was not committed
	twice      = "effect twice"    // an effect of an inbox transaction is there more than once
	inversion  = "order"           // effects of a key are not in the order of its messages
	finalLeft  = "final left"      // a final row was changed, or has gone before its time
	stuck      = "stuck"           // a row is not final though nothing disturbs any more
	miscounted = "miscounted"      // retries that no failure explains, or a run or a callback that no death explains
	early      = "early"           // an effect before its message was due
	failed     = "failed"          // final without success, and not by deaths of its own
	ended      = "ended by itself" // a process
)

func classes() []string {
	return []string{loss, phantom, twice, inversion, finalLeft, stuck, miscounted, early, failed, ended}
}

// verdicts are what was found, by class.
type verdicts map[string][]string

func (v verdicts) add(class, format string, args ...any) {
	v[class] = append(v[class], fmt.Sprintf(format, args...))
}

type (
	placed struct {
		ID, Topic, K string
		N, Fails     int
		Due          int64
	}
	effect struct {
		ID, Topic, K string
		N            int
		At           int64
	}
	try struct {
		ID, Topic   string
		Attempt, At int64
	}
	row struct {
		Box, Topic, Group, ID, Error string
		Status                       storage.Status
		Retries, Takeovers           int
		Final, Due                   bool
		Kept                         int64 // microseconds from its last change to its expiry
	}
	// life is what one process has noted.
	// Moments are microseconds since 1970 by the one clock that all processes have;
	// 0: never.
	life struct {
		Name      string
		Killed    int64    // from then on it could not tell what came of its runs
		Disturbed int64    // from then on it may have lost a lease, or an answer
		Lines     []string // moment, what, and about what
	}
	facts struct {
		Placed       []placed
		Effects      []effect // in the order in which they were made
		Tries        []try
		Rows         []row
		Violations   []string
		Lives        []life // in the order in which they began
		Raw          map[string]int
		Strange      []string
		HasRaw, Calm bool // there is an independent consumer; kills were all that was done
	}
)

// open reports whether there is something that time may still mend.
func (v verdicts) open() bool { return v.unfinished() > 0 }

func (v verdicts) unfinished() int { return len(v[loss]) + len(v[stuck]) }

func (v verdicts) counts() map[string]int {
	n := map[string]int{}
	for _, c := range classes() {
		n[c] = len(v[c])
	}
	return n
}

// String shows the first few of each class.
func (v verdicts) String() string {
	var b strings.Builder
	for _, c := range slices.Sorted(maps.Keys(v)) {
		fmt.Fprintf(&b, "%s: %d\n", c, len(v[c]))
		for i, s := range v[c] {
			if i == 8 {
				b.WriteString("  …\n")
				break
			}
			fmt.Fprintf(&b, "  %s\n", s)
		}
	}
	return b.String()
}
