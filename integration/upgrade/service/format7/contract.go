package format7

import (
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/integration/upgrade/service"
)

// Renamed is the argument of "keep contract" that makes the service publish events without their field Name.
const Renamed = "renamed"

type renamedEvent struct {
	Title, Key, Text string
	Delay            time.Duration
}

// contractTest stands in for the test of an application.
type contractTest struct {
	testing.TB

	failure string
}

func (*contractTest) Helper()             {}
func (*contractTest) Logf(string, ...any) {}
func (*contractTest) Name() string        { return "TestContract" }

func (t *contractTest) Fatalf(format string, args ...any) {
	t.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// runContractTest returns the failure of the test as a JSON string, which is empty if it has passed. The arguments of
// "check contracts" are files. Those of "keep contract" are a file, the value of GOCAP_CONTRACT, and Renamed or "".
func runContractTest(bus *cap.Bus, c service.Command) (json.RawMessage, error) {
	var t contractTest
	test := func() { captest.CheckContracts(&t, c.Args...) }
	if c.Op == "keep contract" {
		if err := os.Setenv("GOCAP_CONTRACT", c.Args[1]); err != nil {
			return nil, err
		}
		published := cap.Outgoing{Topic: "plain.event", Msg: service.Event{}}
		if c.Args[2] == Renamed {
			published.Msg = renamedEvent{}
		}
		test = func() { captest.Contract(&t, bus, c.Args[0], published) }
	}
	var running sync.WaitGroup
	running.Go(test)
	running.Wait()
	return json.Marshal(t.failure)
}
