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
	if err := subscribe.Default.Add(subscribe.To(topic, fn, opts...)); err != nil {
		panic("cap: " + err.Error())
	}
}
