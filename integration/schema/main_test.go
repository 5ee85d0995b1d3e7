// Package schema tests table creation, and the names of tables, topics and groups.
package schema

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, nil)
}
