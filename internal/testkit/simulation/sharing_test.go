package simulation

import (
	"context"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/subscribe"
)

func setTenantHeader(opts *cap.Options) { opts.TenantHeader = tenantHeader }

func setOptionalTopics(opts *cap.Options, topics ...string) { opts.OptionalTopics = topics }

func ownWorkers() subscribe.Option { return subscribe.OwnWorkers() }

func txSafe(mw subscribe.Middleware) subscribe.Middleware { return subscribe.TxSafe(mw) }

// reportUndone tells the engine that a tracker removes its key, and reports whether the tracker
// must keep what other messages have written since.
func reportUndone(ctx context.Context) (keepOthers bool) {
	handlercall.From(ctx).Undone()
	return handlercall.From(ctx).SurroundsOthers()
}

// wrapped marks a handler as one that runs in the inbox transaction, if the scenario says so.
func wrapped[T any](s *subscription, fn func(context.Context, T) error) func(context.Context, T) error {
	if s.beginsTx {
		return handlercall.TxWrapper(fn, fn)
	}
	return fn
}
