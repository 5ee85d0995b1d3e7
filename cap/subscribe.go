package cap

import (
	"context"

	"github.com/capbus/gocap/subscribe"
)

// Subscribe adds a handler to subscribe.Default, the registry of buses without
// Options.Registry. Call it at program start, like http.HandleFunc. It panics on an
// invalid or duplicate subscription, or if the bus is already running. Registry.Add
// returns an error instead.
func Subscribe[T any](topic string, fn func(context.Context, T) error, opts ...subscribe.Option) {
	mustAdd(subscribe.To(topic, fn, opts...))
}

// SubscribeBatch is like Subscribe, for a handler that takes several messages at once; see
// subscribe.ToBatch.
func SubscribeBatch[T any](topic string, fn func(context.Context, []T) error, opts ...subscribe.Option) {
	mustAdd(subscribe.ToBatch(topic, fn, opts...))
}

func mustAdd(s subscribe.Subscription) {
	if err := subscribe.Default.Add(s); err != nil {
		panic("cap: " + err.Error())
	}
}
