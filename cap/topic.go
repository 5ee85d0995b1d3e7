package cap

import (
	"context"
	"slices"

	"github.com/capbus/gocap/subscribe"
)

// Topic ties a topic to the type of its messages. Declare it once, in a package that publishers
// and subscribers share, and the compiler checks both:
//
//	var OrderPlaced = cap.Topic[Order]{Name: "order.placed"}
type Topic[T any] struct {
	Name string
	// Key derives the ordering key of a message; see WithKey and WithoutKey. It may be nil.
	Key func(T) string
}

// Publish is like the function Publish.
func (t Topic[T]) Publish(ctx context.Context, tx Tx, msg T, opts ...PublishOption) error {
	return Publish(ctx, tx, t.Name, msg, t.options(msg, opts)...)
}

// PublishOn is like Publish, on a given bus.
func (t Topic[T]) PublishOn(ctx context.Context, p Publisher, tx Tx, msg T, opts ...PublishOption) error {
	return p.Publish(ctx, tx, t.Name, msg, t.options(msg, opts)...)
}

// Outgoing returns a message for PublishMany.
func (t Topic[T]) Outgoing(msg T, opts ...PublishOption) Outgoing {
	return Outgoing{Topic: t.Name, Msg: msg, Opts: t.options(msg, opts)}
}

func (t Topic[T]) options(msg T, opts []PublishOption) []PublishOption {
	if t.Key == nil {
		return opts
	}
	if !hasContent(msg) && includesTombstone(opts) { // Key would panic on nil, or name another entity
		return append(slices.Clip(opts), requireTombstoneKey)
	}
	key := t.Key(msg)
	return append([]PublishOption{func(o *publishOptions) { o.topicKey = &key }}, opts...)
}

// Subscribe is like the function Subscribe.
func (t Topic[T]) Subscribe(fn func(context.Context, T) error, opts ...subscribe.Option) {
	Subscribe(t.Name, fn, opts...)
}

// SubscribeBatch is like the function SubscribeBatch.
func (t Topic[T]) SubscribeBatch(fn func(context.Context, []T) error, opts ...subscribe.Option) {
	SubscribeBatch(t.Name, fn, opts...)
}

// To is like subscribe.To.
func (t Topic[T]) To(fn func(context.Context, T) error, opts ...subscribe.Option) subscribe.Subscription {
	return subscribe.To(t.Name, fn, opts...)
}

// ToBatch is like subscribe.ToBatch.
func (t Topic[T]) ToBatch(fn func(context.Context, []T) error, opts ...subscribe.Option) subscribe.Subscription {
	return subscribe.ToBatch(t.Name, fn, opts...)
}
