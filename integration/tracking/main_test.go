package tracking

import (
	"fmt"
	"os"
	"testing"

	"github.com/capbus/gocap/internal/testkit/leaktest"
)

// childEnv makes this binary one of the processes that work on one key.
const childEnv = "GOCAP_TRACKING_CHILD"

func TestMain(m *testing.M) {
	if kind := os.Getenv(childEnv); kind != "" {
		if err := child(kind); err != nil {
			fmt.Fprintln(os.Stderr, "child:", err)
			os.Exit(1)
		}
		return
	}
	leaktest.Main(m)
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
