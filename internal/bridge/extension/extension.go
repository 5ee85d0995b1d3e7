// Package extension lets a subscription bring background work to the bus that serves it.
// Package saga uses it, so that a bus without sagas does nothing for them.
package extension

import (
	"context"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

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

// Interceptor is optional on an Extension.
type Interceptor interface {
	// Intercept reports whether it has handled a message, which middleware and the
	// subscription's handler then do not get.
	Intercept(ctx context.Context, m *transport.Message) bool
}

// Skipper is optional on an Extension whose handler does not call the application's function for
// every message. Before it does, it calls handlercall.Scope.StartHandler.
type Skipper interface{ SkipsMessages() }

// IsSkipper reports whether x is a Skipper.
func IsSkipper(x Extension) bool {
	_, ok := x.(Skipper)
	return ok
}

// TxSharer is optional on an Extension whose messages share inbox transactions by default. Its handler
// calls handlercall.Scope.Alone before any effect outside the transaction.
type TxSharer interface {
	// SharesTx reports whether sharing is faster on s.
	SharesTx(s storage.Storage) bool
}

// FailureHandler is optional on an Extension.
type FailureHandler interface {
	// Failed is called at least once after a message of the subscription has failed
	// permanently, for whatever reason. The message cannot be retried until it returns.
	// If it returns true, it is called again later.
	Failed(ctx context.Context, rec *storage.Record, m *transport.Message) (again bool)
}

// Describer is optional on an Extension.
type Describer interface {
	// SagaDefinition returns operator.Subscription.SagaDefinition.
	SagaDefinition() string
}

// Participant is optional on an Extension, and sets operator.Subscription.SagaParticipant.
type Participant interface {
	// IsSagaParticipant only marks the type.
	IsSagaParticipant()
}

// Subscription is the one that brought an extension, with the bus's prefixes.
type Subscription struct{ Group, Name, Topic string }

type subscriptionKey struct{}

// WithSubscription adds s to the context for Run.
func WithSubscription(ctx context.Context, s Subscription) context.Context {
	return context.WithValue(ctx, subscriptionKey{}, s)
}

// SubscriptionFromContext is for Run.
func SubscriptionFromContext(ctx context.Context) Subscription {
	s, _ := ctx.Value(subscriptionKey{}).(Subscription)
	return s
}
