// Package leaktest ends the tests of a package with a check for goroutines that they
// have left.
package leaktest

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// gracePeriod is for connections that are being closed, and wait for their server.
const gracePeriod = 30 * time.Second

// Main is what a TestMain ends with. It calls cleanups between the tests and the check.
func Main(m *testing.M, cleanups ...func()) {
	code := m.Run()
	for _, cleanup := range cleanups {
		cleanup()
	}
	if code == 0 {
		if err := left(gracePeriod); err != nil {
			fmt.Fprintln(os.Stderr, "the tests have left goroutines:", err)
			code = 1
		}
	}
	os.Exit(code)
}

func left(gracePeriod time.Duration) error {
	known := []goleak.Option{
		// gorm's cache of prepared statements has a goroutine that never ends,
		goleak.IgnoreAnyFunction("gorm.io/gorm/internal/lru.NewLRU[...].func1"),
		// sarama's metrics have one,
		goleak.IgnoreAnyFunction("github.com/rcrowley/go-metrics.(*meterArbiter).tick"),
		// and toxiproxy leaves one behind when a connection ends at a bad moment.
		goleak.IgnoreAnyFunction("github.com/Shopify/toxiproxy/v2/toxics.(*ToxicStub).Run"),
	}
	end := time.Now().Add(gracePeriod)
	for { // each check has half a second
		if err := goleak.Find(known...); err == nil || time.Now().After(end) {
			return err
		}
	}
}
