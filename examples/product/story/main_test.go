package main

import (
	"os"
	"testing"

	"github.com/capbus/gocap/internal/testenv"
)

func TestStory(t *testing.T) {
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -ldflags=-s") // the story links three programs
	if err := run(t.Context(), testenv.RabbitMQ(t)); err != nil {
		t.Fatal(err)
	}
}
