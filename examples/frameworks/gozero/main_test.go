package main

import (
	"testing"

	"github.com/zeromicro/go-zero/core/logx"

	"github.com/capbus/gocap/examples/frameworks/internal/servicetest"
)

func TestMain(m *testing.M) {
	logx.Disable() // it would print every statement
	servicetest.Main(m, main)
}

func TestService(t *testing.T) {
	t.Parallel()
	servicetest.Run(t)
}
