package subscribe

import (
	"slices"

	"github.com/capbus/gocap/internal/bridge/extension"
	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/internal/consumer"
)

// libraryAccess is what the library's other packages get from hidden.Of. It has no state, so any Registry gives the same.
type libraryAccess struct{}

type libraryAccessField = hidden.Field[libraryAccess] //nolint:unused // hidden.Of uses it

var _ hidden.Owner[libraryAccess] = (*Registry)(nil)

// Use returns the subscriptions of r, and locks it until release is called. It returns ErrRegistryInUse
// if r is locked and has subscriptions.
func (libraryAccess) Use(r *Registry) (subs []Subscription, release func(), err error) {
	return r.use()
}

// Users returns the number of buses that serve r.
func (libraryAccess) Users(r *Registry) int { return int(r.users.Load()) }

// Available returns the subscriptions that Use would return now. There are none while a bus serves r.
func (libraryAccess) Available(r *Registry) []Subscription {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.users.Load() > 0 {
		return nil
	}
	return slices.Clone(r.subs)
}

// OrderAcrossTopics says what would go wrong with the default order if each topic had an order of its own, or returns "".
func (libraryAccess) OrderAcrossTopics(subs []Subscription, defaultGroup string, wildcards bool) string {
	return orderAcrossTopics(subs, defaultGroup, wildcards)
}

// Capture returns the subscriptions that are added to r while f runs. r does not get them.
func (libraryAccess) Capture(r *Registry, f func()) []Subscription {
	captured := &Registry{}
	r.divert(captured)
	defer r.divert(nil)
	f()
	subs, _, _ := captured.use() // nobody else can have locked it
	return subs
}

// Compile sets the routes and the hooks of cfg, or returns an error that names every invalid subscription.
func (libraryAccess) Compile(cfg *consumer.Config, subs []Subscription, middleware []Middleware, trace *Trace) (err error) {
	cfg.Trace = trace.internal()
	cfg.Routes, err = (&routeBuilder{cfg, middleware}).routes(subs)
	return err
}

// ValidateOrders returns the conflicts between subscriptions that share an order.
func (libraryAccess) ValidateOrders(subs []Subscription) error { return validateOrders(subs) }

// Extend lets packages saga and capshard run their background work with the bus.
func (libraryAccess) Extend(extensions ...extension.Extension) Option {
	return func(s *Subscription) {
		s.check(s.retry == nil, "BrokerRetry: sagas need the inbox transaction")
		s.extensions = extensions
	}
}

// TraitsOf describes a subscription to package capshard.
func (libraryAccess) TraitsOf(s Subscription) extension.Traits {
	return extension.Traits{
		Group: s.group, Topic: s.topic, Ordered: s.ordered, Sequential: s.order.sequential, BrokerRetry: s.retry != nil,
		Saga: len(s.extensions) > 0, Fanout: s.groupSuffix() != "", DefaultOrder: s.ordersByDefault(),
	}
}
