// Package tx tests that messages share the outcome of their transaction, with each database and SQL library.
package tx

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]func(){"busy": busyChild})
}
