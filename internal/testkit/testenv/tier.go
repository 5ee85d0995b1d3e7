package testenv

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

const (
	// FullVariable is 1 when the full tier runs.
	FullVariable = "GOCAP_FULL"
	// TimedVariable is 1 when the timed tests run.
	TimedVariable = "GOCAP_TIMED"
	// SmallVariable is 1 when tests use the workloads of go test -short, but none is skipped.
	SmallVariable = "GOCAP_SMALL"
	// MissingVariable lists, separated by commas, the shared servers that could not be
	// provided.
	MissingVariable = "GOCAP_MISSING"
	// SkipLogVariable names a file that gets one line, the reason, for each test that
	// is skipped for lack of a server or a program.
	SkipLogVariable = "GOCAP_SKIP_LOG"
)

// Slow skips the test under go test -short. Asking for a server does so too.
func Slow(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip("not part of go test -short")
	}
}

// Sized returns the size of a workload, which is smaller under go test -short and with SmallVariable.
func Sized[T any](usual, short T) T {
	if testing.Short() || os.Getenv(SmallVariable) == "1" {
		return short
	}
	return usual
}

// IsFull reports whether the full tier runs, for tests that scale their workload.
func IsFull() bool { return os.Getenv(FullVariable) == "1" }

// Full skips the test outside the full tier. It is for restarts, clusters, swarms,
// torture and other long runs.
func Full(tb testing.TB) {
	tb.Helper()
	if !IsFull() {
		tb.Skip("part of ./test.sh -full")
	}
}

// Timed skips the test unless the timed tests run. These alone may put an upper bound on
// real elapsed time. The full tier runs them last and one at a time, so they are named
// TestTimed… and do not call Parallel.
func Timed(tb testing.TB) {
	tb.Helper()
	if os.Getenv(TimedVariable) != "1" {
		tb.Skip("part of the timed tests of ./test.sh -full")
	}
}

// WantWithin logs a measurement of a Timed test, and fails the test if it exceeds limit.
func WantWithin(tb testing.TB, what string, took, limit time.Duration) {
	tb.Helper()
	tb.Logf("%s took %s", what, took.Round(time.Millisecond))
	if took > limit {
		tb.Errorf("%s took longer than %s", what, limit)
	}
}

// Missing skips a test that this machine cannot run, or fails it in CI. The reason
// says what is missing and how to provide it; test.sh lists it at the end.
func Missing(tb testing.TB, reason string) {
	tb.Helper()
	if os.Getenv("CI") != "" {
		tb.Fatal(reason)
	}
	if path := os.Getenv(SkipLogVariable); path != "" {
		f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600) //nolint:gosec // chosen by test.sh
		if err == nil {
			_, err = fmt.Fprintln(f, reason)
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			tb.Fatal(err)
		}
	}
	tb.Skip(reason)
}
