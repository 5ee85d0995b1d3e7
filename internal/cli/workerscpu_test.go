package cli

import (
	"testing"

	"github.com/capbus/gocap/operator"
)

func TestWorkersThatBusyCPUsLeaveUnusedAreNamed(t *testing.T) {
	t.Parallel()
	const want = "16 (busy CPUs leave 14 of 32 unused)"
	if got := describeWorkers(operator.Workers{Declared: 16, Instances: 2, Total: 32, WithoutCPU: 14}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
