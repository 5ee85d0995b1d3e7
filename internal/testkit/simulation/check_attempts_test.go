package simulation

import (
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
)

// checkAttempts verifies that each counted attempt and each permanent failure has a cause in the
// message itself, or in a failed statement or commit.
func (w *world) checkAttempts(s *subscription) {
	for _, o := range w.outcomes[s] {
		d := w.deliveryOfRow(w.rows[o.ID])
		permanent := o.Kind == storage.Fail || o.Kind == storage.Retry && o.After >= storage.HoldFor(false)
		switch {
		case o.Attempt > 0 && strings.Contains(o.Error, errBegin.Error()):
			w.violate(miscounted, "%v: a failed BEGIN counts as attempt %d at %v: %s", s, o.Attempt, o.at, o.Error)
		case d == nil:
			if permanent && o.Attempt == 0 {
				w.violate(wronglyFailed, "%v: a message of a saga has failed at %v: %s", s, o.at, o.Error)
			}
		case o.Kind == storage.Fail && s.holds && s.keyOf(d.msg) != "":
			w.violateFor(d, inversion, "it has failed at %v without holding its key: %s", o.at, o.Error)
		case o.Attempt > 0:
			w.checkCountedAttempt(d, o, permanent)
		case permanent && o.Error != "" && (!strings.Contains(o.Error, "poison") || d.crashes() < minCrashes):
			w.violateFor(d, wronglyFailed, "at %v, after it ran in %d crashes: %s", o.at, d.crashes(), o.Error)
		}
	}
}

func (w *world) checkCountedAttempt(d *delivery, o outcome, permanent bool) {
	own := strings.Contains(o.Error, (&handlerError{d.msg}).Error()) || d.msg.behavior == undecodable
	rejects := d.msg.behavior == rejected || d.msg.behavior == undecodable || d.msg.behavior == invalid && w.has(d.sub, onError)
	storedAsRejected := strings.HasSuffix(o.Error, "\t\n\t\n") // see docs/schema.md
	switch {
	case !own && !strings.Contains(o.Error, errStatement.Error()):
		w.violateFor(d, miscounted, "attempt %d counts at %v for: %s", o.Attempt, o.at, o.Error)
	case o.Attempt > len(d.visits):
		w.violateFor(d, miscounted, "attempt %d counts at %v, but it has run %d times", o.Attempt, o.at, len(d.visits))
	case permanent != (own && rejects || o.Attempt >= d.sub.attempts):
		w.violateFor(d, miscounted, "attempt %d of %d at %v is the last: %t: %s", o.Attempt, d.sub.attempts, o.at, permanent, o.Error)
	case storedAsRejected != (own && rejects):
		w.violateFor(d, miscounted, "attempt %d at %v is stored as rejected: %t: %s", o.Attempt, o.at, storedAsRejected, o.Error)
	}
}

// minCrashes is how often a message must have been running in a crash to fail as poison. Of the
// five that count, the first needs only ownership, and one may fall between a claim and the start.
const minCrashes = 3

// crashes counts the visits whose outcome may have been lost with their process or its lease.
func (d *delivery) crashes() int {
	return len(filter(d.visits, func(v *visit) bool { return v.process.interrupted(period{v.start, v.end + time.Second}) }))
}
