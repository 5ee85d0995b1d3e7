// Package extension lets a subscription bring background work to the bus that serves it.
// Package saga uses it, so that a bus without sagas does nothing for them.
package extension

import "context"

// Extension is called with contexts that carry the bus. It must be comparable: a bus
// runs equal extensions once.
type Extension interface {
	// Prepare is called during Start, after the migrations. An error fails the start.
	Prepare(ctx context.Context) error
	// Run works until ctx ends.
	Run(ctx context.Context)
}

// Inspector is optional on an Extension.
type Inspector interface {
	Inspect(ctx context.Context) (Report, error)
}

// Report is gocap.SagaHealth.
type Report struct {
	Name                   string
	NeedAttention, Overdue int
}

type attemptsKey struct{}

// WithMaxAttempts notes how many attempts the messages of a subscription get.
func WithMaxAttempts(ctx context.Context, n int) context.Context {
	return context.WithValue(ctx, attemptsKey{}, n)
}

// MaxAttempts is for the handlers of subscriptions with an extension.
func MaxAttempts(ctx context.Context) int {
	n, _ := ctx.Value(attemptsKey{}).(int)
	return n
}
