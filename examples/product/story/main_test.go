package main

import (
	"testing"

	"github.com/capbus/gocap/internal/testenv"
)

func TestStory(t *testing.T) {
	t.Parallel()
	if err := run(t.Context(), testenv.RabbitMQ(t)); err != nil {
		t.Fatal(err)
	}
}
