package torture

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/integration/internal/harness"
)

// childEnv makes this binary an instance; it holds its settings.
const childEnv = "GOCAP_TORTURE_CHILD"

// cutShort is the exit code of an instance whose stop left messages in flight, or timed
// out releasing its lease. It may,
// after a fault: on a connection that is forgotten, say, confirmations take longer
// to be given up than a stop.
const cutShort = 2

func TestMain(m *testing.M) {
	_ = driver.SetLogger(&driver.NopLogger{}) // connections are cut on purpose
	if settings := os.Getenv(childEnv); settings != "" {
		if err := instance(settings); err != nil {
			fmt.Fprintln(os.Stderr, "instance:", err)
			if strings.Contains(err.Error(), "were in flight at the stop deadline") || timedOutReleasingLease(err) {
				os.Exit(cutShort)
			}
			os.Exit(1)
		}
		return
	}
	harness.Main(m, map[string]func(){"bank": runBank, "clock": runClock, "soak": runSoakService})
}

// timedOutReleasingLease reports whether a stop has failed only because the database did not answer in time.
func timedOutReleasingLease(err error) bool {
	if strings.HasPrefix(err.Error(), "cap: stop: mongodb: leave") {
		return errors.Is(err, context.DeadlineExceeded)
	}
	return strings.HasPrefix(err.Error(), "cap: stop: gormstore: release lease") && strings.Contains(err.Error(), "timeout")
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// fromEnv reads a number of the environment.
func fromEnv(tb testing.TB, name string, otherwise int64) int64 {
	tb.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		tb.Fatalf("%s: %v", name, err)
	}
	return n
}
