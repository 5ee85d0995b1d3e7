package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestStory(t *testing.T) {
	broker := testenv.RabbitMQ(t)
	examplelog.Check(t, examplelog.Capture(), "the shop cannot remove product", "program=product topic=product.recalled")
	flags, err := exec.CommandContext(t.Context(), "go", "env", "GOFLAGS").Output() // includes those of go env -w
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("GOFLAGS", strings.TrimSpace(string(flags))+" -ldflags=-s") // the story links three programs
	if err := run(t.Context(), broker); err != nil {
		t.Fatal(err)
	}
}
