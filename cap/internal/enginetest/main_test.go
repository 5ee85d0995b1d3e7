package enginetest

import (
	"runtime/debug"
	"testing"

	"github.com/capbus/gocap/internal/testkit/leaktest"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // The live heap is small, so the default collects very often.
	leaktest.Main(m)
}
