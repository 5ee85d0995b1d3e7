// Package schema tests table creation, and the names of tables, topics and groups.
package schema

import (
	"testing"
	_ "time/tzdata"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, nil)
}
