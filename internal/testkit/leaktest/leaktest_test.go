package leaktest

import (
	"strings"
	"testing"
)

func TestMain(m *testing.M) { Main(m) }

func TestLeakedGoroutineIsFound(t *testing.T) { //nolint:paralleltest // it looks at all goroutines
	end := make(chan struct{})
	go waits(end)
	if err := left(0); err == nil || !strings.Contains(err.Error(), "leaktest.waits") {
		t.Errorf("found %v", err)
	}
	close(end)
	if err := left(gracePeriod); err != nil {
		t.Error(err)
	}
}

func waits(end chan struct{}) { <-end }
