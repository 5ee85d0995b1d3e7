package consumer

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/bridge/extension"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/message/envelope"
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
	application := cfg.Callback
	withBus := cfg.Context
	decrypter := cfg.Decrypter
	// An extension publishes a reply, which must not be repeated whenever the application postpones its callback.
	// A row that is retried and fails again has another due time, unless it is held.
	var reported sync.Map // due times in microseconds, by row id
	cfg.Callback = func(ctx context.Context, rec *storage.Record, m *transport.Message) {
		h := handlers[queueKey{rec.Group, rec.Subscriber}]
		due := rec.Position.DueAt.UnixMicro()
		if last, _ := reported.LoadAndDelete(rec.ID); h != nil && last != due {
			err := decrypter.Decrypt(ctx, m)
			if errors.Is(err, encryption.ErrUnavailable) || err == nil && h.Failed(envelope.WithReceived(withBus(ctx), rec.Body), rec, m) {
				engine.PostponeCallback(ctx)
				return
			}
		}
		if application != nil {
			application(ctx, rec, m)
		}
		if h != nil && engine.CallbackPostponed(ctx) && !rec.Held() {
			reported.Store(rec.ID, due)
		}
	}
}
