package sqlqueue_test

import (
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// A client whose COMMIT never arrives looks to the server like a frozen process: its
// connection stays open, and its transaction keeps its locks.
func TestPostgreSQLReleasesTheLocksOfAFrozenClient(t *testing.T) {
	t.Parallel()
	testFrozenClient(t, postgres())
}

func TestMariaDBReleasesTheLocksOfAFrozenClient(t *testing.T) {
	t.Parallel()
	testFrozenClient(t, mariaDB())
}

func testFrozenClient(t *testing.T, k kind) {
	t.Helper()
	commit := k.pick(k.commit, "\x03COMMIT") // with the byte that begins a query, so that READ COMMITTED does not match
	direct := k.newDatabase(t)
	hole, dsn := throughHole(t, direct)
	healthy := open(t, sqlqueue.Config{DSN: direct})
	frozen := open(t, sqlqueue.Config{DSN: dsn, RequestTimeout: time.Second, Lease: lease})
	ordered := source("g", 10)
	ordered.Ordered = true
	must(t, healthy.Declare(t.Context(), ordered))
	testwait.Eventually(t, "the group is declared", func() bool { return frozen.Declare(t.Context(), ordered) == nil })

	t.Log("a poll keeps no message of an ordered group")
	send(t, healthy, messages("m", "a.b", 3)...)
	silenced := hole.ForgetAt(commit)
	first := receive(t, frozen, ordered)
	testwait.Receive(t, "COMMIT", silenced)
	first.end()
	receive(t, healthy, ordered).ids(3)

	t.Log("a declaration blocks no other")
	silenced = hole.ForgetAt(commit)
	testwait.Eventually(t, "the COMMIT is lost", func() bool {
		_ = frozen.Declare(t.Context(), source("lost", 1))
		select {
		case <-silenced:
			return true
		default:
			return false
		}
	})
	testwait.Eventually(t, "another group is declared", func() bool { return healthy.Declare(t.Context(), source("new", 1)) == nil })
}
