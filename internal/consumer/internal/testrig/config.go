package testrig

import (
	"context"
	"log/slog"

	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// Config is the engine's configuration, and what Build compiles into its Routes and Trace.
type Config struct {
	consumer.Config

	Subscriptions []subscribe.Subscription
	Middleware    []subscribe.Middleware
	HandleTrace   *subscribe.Trace
}

// Build makes an engine by the steps of cap/engines.go, or returns an error that names every invalid
// subscription. Unless Advice is set, the engine's advice goes to Log.
func Build(cfg Config) (*consumer.Consumer, error) {
	if cfg.Advice == nil {
		cfg.Advice = &advice.Notes{Log: slog.Default()}
		if cfg.Log != nil {
			cfg.Advice.Log = cfg.Log.Log
		}
	}
	registry := new(subscribe.Registry)
	if err := hidden.Of(registry).Compile(&cfg.Config, cfg.Subscriptions, cfg.Middleware, cfg.HandleTrace); err != nil {
		return nil, err
	}
	return consumer.New(cfg.Config), nil
}

// Replying returns a change that allows every reply topic, and passes the replies to f.
func Replying(f func(ctx context.Context, out attempt.Outgoing) error) func(*Config) {
	return func(c *Config) {
		c.Reply = f
		c.AllowedReplies = []string{"#"}
	}
}

// Wanting returns the headers of a message that requests a reply on a topic.
func Wanting(topic string) map[string]string {
	return map[string]string{transport.HeaderReplyTo: topic}
}
