// Package delivery tests routing, ordering, delays, retries and deduplication on real databases and RabbitMQ.
package delivery

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]func(){"zone": zoneChild, "delay": delayChild, "poison": poisonChild})
}
