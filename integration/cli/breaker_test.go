package cli

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/subscribe"
)

func TestDoctorReportsAnOpenBreaker(t *testing.T) {
	t.Parallel()
	s := startService(t, "sqlite", newQueue(), subscribe.To("mail", func(context.Context, string) error {
		return errors.New("the provider is down")
	}, subscribe.CircuitBreaker(subscribe.BreakerConfig{Window: 2})))
	for range 20 {
		s.publish("mail", "hello")
	}
	s.waitFor("instances --json", "circuit breaker")
	s.run(cli.ExitProblems, "doctor").has("circuit breaker", "the provider is down")
}
