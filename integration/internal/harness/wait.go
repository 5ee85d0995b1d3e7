package harness

import (
	"runtime/pprof"
	"testing"
	"time"

	"gorm.io/gorm"
)

// Timeout bounds every wait for an expected event.
const Timeout = 2 * time.Minute

// Budget limits a polling loop. An iteration is charged at most half a second, so that
// a stalled machine does not fail the test.
type Budget struct {
	left time.Duration
	last time.Time
}

// NewBudget starts a budget of d.
func NewBudget(d time.Duration) *Budget { return &Budget{d, time.Now()} }

// Spent charges one iteration, and reports whether the budget is used up.
func (b *Budget) Spent() bool {
	b.left -= min(time.Since(b.last), 500*time.Millisecond)
	b.last = time.Now()
	return b.left < 0
}

// Eventually waits until cond holds.
func Eventually(tb testing.TB, what string, cond func() bool) {
	tb.Helper()
	WhileProgressing(tb, what, func() int { return 0 }, cond)
}

// WhileProgressing waits until cond holds. It fails if count does not grow for
// Timeout.
func WhileProgressing(tb testing.TB, what string, count func() int, cond func() bool) {
	tb.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	last, b := -1, NewBudget(Timeout)
	for ; !cond(); <-tick.C {
		if n := count(); n > last {
			last, b = n, NewBudget(Timeout)
		}
		if b.Spent() {
			tb.Fatalf("no progress for %s (count %d) while waiting until: %s", Timeout, last, what)
		}
	}
}

// WithinLimit checks that measure returns at most limit. It tries up to five times,
// because the machine may be busy.
func WithinLimit(tb testing.TB, what string, limit time.Duration, measure func() time.Duration) {
	tb.Helper()
	for try := 1; ; try++ {
		took := measure()
		tb.Logf("%s: %s", what, took)
		if took <= limit {
			return
		}
		if try == 5 {
			tb.Errorf("%s: %s, want at most %s", what, took, limit)
			return
		}
		time.Sleep(time.Duration(try) * 2 * time.Second)
	}
}

// PendingRowsSQL counts the outbox and inbox rows that still need work.
const PendingRowsSQL = "SELECT (SELECT count(*) FROM cap_published WHERE due_at IS NOT NULL) + (SELECT count(*) FROM cap_received WHERE due_at IS NOT NULL)"

const stuckRowsSQL = `SELECT concat(name, ' status ', status, ' owner ', coalesce(owner, 0), ' retries ', retries, ' takeovers ', takeovers, ' ', last_error) FROM (
		SELECT name, status, owner, retries, takeovers, due_at, last_error FROM cap_published UNION ALL
		SELECT concat(name, ' ', group_name), status, owner, retries, takeovers, due_at, last_error FROM cap_received
	) AS r WHERE due_at IS NOT NULL LIMIT 20`

// WaitIdle waits until no row is pending. It fails if none finishes for Timeout, not
// counting time in which the database itself accepts no commit.
func WaitIdle(tb testing.TB, db *gorm.DB) {
	tb.Helper()
	const final = "SELECT (SELECT count(*) FROM cap_published WHERE expires_at IS NOT NULL) + (SELECT count(*) FROM cap_received WHERE expires_at IS NOT NULL)"
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	done, b := Int(tb, db, final), NewBudget(Timeout)
	for asked := time.Now(); Int(tb, db, PendingRowsSQL) > 0; {
		<-tick.C
		if now := Int(tb, db, final); now > done {
			done, b = now, NewBudget(Timeout)
		}
		if time.Since(asked) > 500*time.Millisecond {
			b.last = b.last.Add(commitTime(db))
			asked = time.Now()
		}
		if b.Spent() {
			_ = pprof.Lookup("goroutine").WriteTo(LogOutput(), 1)
			tb.Fatalf("%d rows are stuck: none was finished for %s; some of them:\n%q", Int(tb, db, PendingRowsSQL), Timeout, Strings(tb, db, stuckRowsSQL))
		}
	}
}

// commitTime measures a trivial commit on a database server, which other tests may be
// slowing down.
func commitTime(db *gorm.DB) time.Duration {
	since := time.Now()
	if db.Name() != "sqlite" && db.Exec("INSERT INTO commits VALUES (1)").Error != nil {
		_ = db.Exec("CREATE TABLE commits (n integer)").Error // first call
	}
	return time.Since(since)
}
