package main

import (
	"testing"

	"github.com/capbus/gocap/examples/frameworks/internal/servicetest"
)

func TestMain(m *testing.M) { servicetest.Main(m, main) }

func TestService(t *testing.T) {
	t.Parallel()
	servicetest.Run(t)
}
