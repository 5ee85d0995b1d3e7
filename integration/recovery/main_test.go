// Package recovery tests stops, crashes, expired leases, and outages of the database or broker.
package recovery

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]func(){"crash": crashChild, "poison": poisonChild, "halfway": halfwayChild, "unsent": unsentChild, "frozen": frozenChild, "swarm": swarmChild})
}
