package sqlqueue_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

//nolint:paralleltest // timed tests run alone
func TestTimedTakeoverAfterKill(t *testing.T) {
	testenv.Timed(t)
	for _, k := range kinds() {
		t.Run(k.name, func(t *testing.T) {
			// It takes the lease and one poll interval.
			testenv.WantWithin(t, "the takeover", killConsumer(t, k.newSchema(t)), lease*3/2)
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedShutdownWhileSilent(t *testing.T) {
	testenv.Timed(t)
	for _, k := range kinds() {
		for _, given := range []bool{false, true} {
			t.Run(fmt.Sprint(k.name, ", given pool ", given), func(t *testing.T) {
				for name, took := range shutDownWhileSilent(t, k, given) {
					testenv.WantWithin(t, name, took, 3*time.Second) // the cleanup itself may take 4 s
				}
			})
		}
	}
}
