package attempt

import (
	"context"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/transport"
)

// Info converts to subscribe.Info.
type Info struct {
	Message           *transport.Message
	Group, Subscriber string
	Attempt           int // starts at 1
	MaxAttempts       int
}

type infoKey struct{}

// InfoFromContext implements subscribe.InfoFromContext.
func InfoFromContext(ctx context.Context) (Info, bool) {
	info, ok := ctx.Value(infoKey{}).(Info)
	return info, ok
}

func contextWithInfo(ctx context.Context, info Info) context.Context {
	return context.WithValue(ctx, infoKey{}, info)
}

// infoOf names a handler of a shared order by its own name, which scopes its idempotency keys and derived ids.
func (rt *Runner) infoOf(r *engine.Row, m *transport.Message) Info {
	handler := rt.HandlerOf(r.Topic)
	return Info{Message: m, Group: r.Group, Subscriber: handler.Name, Attempt: r.Retries + 1, MaxAttempts: handler.maxAttempts()}
}

func (r *Route) maxAttempts() int {
	if r.Announce != nil { // its Policy is that of the announcement
		return 1
	}
	return r.Policy.Count
}

type batchKey struct{}

// BatchFromContext implements subscribe.BatchFromContext.
func BatchFromContext(ctx context.Context) []Info {
	infos, _ := ctx.Value(batchKey{}).([]Info)
	return infos
}

func contextWithBatch(ctx context.Context, infos []Info) context.Context {
	return context.WithValue(ctx, batchKey{}, infos)
}
