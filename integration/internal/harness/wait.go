package harness

import (
	"runtime/pprof"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/testkit/testwait"
)

// PendingRowsSQL counts the outbox and inbox rows that still need work.
const PendingRowsSQL = "SELECT (SELECT count(*) FROM cap_published WHERE due_at IS NOT NULL) + (SELECT count(*) FROM cap_received WHERE due_at IS NOT NULL)"

const stuckRowsSQL = `SELECT concat(name, ' status ', status, ' owner ', coalesce(owner, 0), ' retries ', retries, ' takeovers ', takeovers, ' ', last_error) FROM (
		SELECT name, status, owner, retries, takeovers, due_at, last_error FROM cap_published UNION ALL
		SELECT concat(name, ' ', group_name), status, owner, retries, takeovers, due_at, last_error FROM cap_received
	) AS r WHERE due_at IS NOT NULL LIMIT 20`

// WaitIdle waits until no row is pending. It fails if none finishes for testwait.Timeout, not
// counting time in which the database itself accepts no commit.
func WaitIdle(tb testing.TB, db *gorm.DB) {
	tb.Helper()
	const final = "SELECT (SELECT count(*) FROM cap_published WHERE expires_at IS NOT NULL) + (SELECT count(*) FROM cap_received WHERE expires_at IS NOT NULL)"
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	done, b := Int(tb, db, final), testwait.NewBudget(testwait.Timeout)
	for asked := time.Now(); Int(tb, db, PendingRowsSQL) > 0; {
		<-tick.C
		if now := Int(tb, db, final); now > done {
			done = now
			b = testwait.NewBudget(testwait.Timeout)
		}
		if time.Since(asked) > 500*time.Millisecond {
			b.Exclude(commitTime(db))
			asked = time.Now()
		}
		if b.Spent() {
			_ = pprof.Lookup("goroutine").WriteTo(LogOutput(), 1)
			tb.Fatalf("%d rows are stuck: none was finished for %s; some of them:\n%q", Int(tb, db, PendingRowsSQL), testwait.Timeout, Strings(tb, db, stuckRowsSQL))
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
