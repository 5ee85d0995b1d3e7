// Package security tests input limits, hostile messages, credential rotation, and that no secret is logged.
package security

import (
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, nil)
}
