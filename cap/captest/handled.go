package captest

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
)

// RequireHandled calls Drain, and then fails the test if a received message has failed permanently
// or waits for a retry after an error. It lists those messages with their last errors. A message that
// has succeeded after a failed attempt passes, as does one that was snoozed and has never failed.
func RequireHandled(tb testing.TB, bus *cap.Bus) {
	tb.Helper()
	Drain(tb, bus)
	failing := list(tb, bus, operator.Filter{Box: operator.Received, States: []operator.State{operator.Retrying, operator.Failed}}, false)
	if len(failing) > 0 {
		tb.Fatalf("captest: %d received messages have failed or are still being retried:%s", len(failing), snapshot{due: failing})
	}
}
