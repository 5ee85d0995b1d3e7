// Package recovery tests stops, crashes, expired leases, and outages of the database or broker.
package recovery

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]func(){
		"crash": crashChild, "poison": poisonChild, "halfway": halfwayChild, "unsent": unsentChild, "frozen": frozenChild, "swarm": swarmChild,
		"limited": limitedChild,
	})
}

// waitInChild is testwait.Eventually for a child process, which has no test to fail.
func waitInChild(what string, cond func() bool) {
	if !testwait.NewBudget(2 * testwait.Timeout).Poll(cond) {
		harness.Check(fmt.Errorf("timed out waiting until: %s", what))
	}
}

func countInChild(store *gormstore.Store, query string) (n int) {
	harness.Check(store.DB().Raw(query).Scan(&n).Error)
	return n
}
