package consumer

import (
	"context"
	"errors"
	"slices"

	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/envelope"
	"github.com/capbus/gocap/internal/extension"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// addFailureHandlers makes the failure callback call the routes' extensions first. Unlike
// a handler, it sees every permanent failure, and it is repeated after a crash.
func (cfg *Config) addFailureHandlers() {
	handlers := map[queueKey]extension.FailureHandler{}
	cfg.Routes = slices.Clone(cfg.Routes)
	for i, r := range cfg.Routes {
		for _, x := range r.Extensions {
			if h, ok := x.(extension.FailureHandler); ok {
				handlers[queueKey{r.Group, r.Name}] = h
				cfg.Routes[i].Policy.OweCallback = true
				cfg.Policy.OweCallback = true // for poison messages
			}
		}
	}
	if len(handlers) == 0 {
		return
	}
	application, withBus, decrypter := cfg.Callback, cfg.Context, cfg.Decrypter
	cfg.Callback = func(ctx context.Context, rec *storage.Record, m *transport.Message) {
		if h := handlers[queueKey{rec.Group, rec.Subscriber}]; h != nil {
			err := decrypter.Decrypt(ctx, m)
			if errors.Is(err, encryption.ErrUnavailable) || err == nil && h.Failed(envelope.WithReceived(withBus(ctx), rec.Body), rec, m) {
				engine.PostponeCallback(ctx)
				return
			}
		}
		if application != nil {
			application(ctx, rec, m)
		}
	}
}
