// Package matrix tests one scenario on pairs of storage and transport.
package matrix

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]func(){"matrix": matrixChild})
}
