package cap

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/bridge/extension"
	"github.com/capbus/gocap/internal/consumer/fanout"
)

// BusFromContext returns the bus whose handler runs with ctx, or nil outside a handler.
func BusFromContext(ctx context.Context) *Bus {
	b, _ := ctx.Value(busKey{}).(*Bus)
	return b
}

func (b *Bus) prepareExtensions(ctx context.Context, e *engines) error {
	for _, rt := range e.consumer.Routes() {
		for _, x := range rt.Extensions {
			if replies, ok := x.(*fanout.Replies); ok {
				e.replies = replies
				e.replyRoutes = append(e.replyRoutes, rt)
			}
			if slices.Contains(e.extensions, x) {
				continue
			}
			if err := x.Prepare(b.handlerContext(ctx)); err != nil {
				return err
			}
			e.extensions = append(e.extensions, x)
			e.extensionLoops = append(e.extensionLoops, func(ctx context.Context) {
				x.Run(extension.WithSubscription(b.handlerContext(ctx), extension.Subscription{Group: rt.Group, Name: rt.Name, Topic: rt.Topic}))
			})
		}
	}
	return nil
}
