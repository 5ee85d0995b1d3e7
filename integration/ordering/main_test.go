package ordering

import (
	"fmt"
	"os"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

// childEnv makes this binary an instance.
const childEnv = "GOCAP_ORDER_CHILD"

// runsEnv makes an instance send runs and handle batches.
const runsEnv = "GOCAP_ORDER_CHILD_RUNS"

func TestMain(m *testing.M) {
	if db := os.Getenv(childEnv); db != "" {
		if err := instance(db); err != nil {
			fmt.Fprintln(os.Stderr, "instance:", err)
			os.Exit(1)
		}
		return
	}
	harness.Main(m, map[string]func(){"release": runRelease})
}

// fromEnv reads a number of the environment.
func fromEnv(tb testing.TB, name string, otherwise int) int {
	tb.Helper()
	return int(harness.EnvInt(tb, name, int64(otherwise)))
}
