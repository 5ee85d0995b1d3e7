package subscribe_test

import (
	"testing"

	"github.com/capbus/gocap/internal/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }
