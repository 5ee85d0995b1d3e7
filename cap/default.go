package cap

import (
	"context"
	"sync/atomic"

	"github.com/capbus/gocap/internal/bridge/hidden"
)

var defaultBus atomic.Pointer[defaultState]

// defaultState keeps a stopped bus for publishing, because an application may still serve requests
// while it shuts down.
type defaultState struct {
	bus     *Bus
	stopped bool
	chosen  bool // by SetDefault
	// outlived means that another bus on its registry was running when it stopped.
	outlived bool
}

// ambiguous reports whether only the order of the calls of New has preferred the bus to another that runs.
// A message would then go to an outbox that its publisher may not have meant.
func (s *defaultState) ambiguous() bool {
	return !s.chosen && (s.outlived || s.bus.registryUsers() > 1)
}

func (b *Bus) registryUsers() int { return hidden.Of(b.opts.Registry).Users(b.opts.Registry) }

// Default returns the bus that package functions use outside a handler, or nil. New
// sets it if there is none and Options.Registry is nil. After that bus's Stop, Default returns nil,
// but the package functions still write to its outbox until New or SetDefault replaces it.
//
// While several buses without an Options.Registry run, there is no default bus unless SetDefault has chosen one.
// That remains so if the first of them stops before the others.
func Default() *Bus {
	if s := defaultBus.Load(); s != nil && !s.stopped && !s.ambiguous() {
		return s.bus
	}
	return nil
}

// SetDefault sets the bus that package functions use outside a handler. nil clears it.
func SetDefault(b *Bus) {
	if b == nil {
		defaultBus.Store(nil)
		return
	}
	defaultBus.Store(&defaultState{bus: b, chosen: true})
}

// offer makes the bus the default one, where that is its place.
func (b *Bus) offer() {
	for b.byDefault {
		s := defaultBus.Load()
		if s != nil && !s.stopped {
			return
		}
		wasChosen := s != nil && s.chosen
		if wasChosen && s.bus != b && s.bus.byDefault && b.hasRun {
			return // the choice between two buses outlasts their restarts, in any order
		}
		if defaultBus.CompareAndSwap(s, &defaultState{bus: b, chosen: wasChosen && s.bus == b}) {
			return
		}
	}
}

// withdraw undoes offer.
func (b *Bus) withdraw() {
	if s := defaultBus.Load(); s != nil && s.bus == b {
		defaultBus.CompareAndSwap(s, nil)
	}
}

// retire is called when the bus has stopped.
func (b *Bus) retire() {
	if s := defaultBus.Load(); s != nil && s.bus == b && !s.stopped {
		outlived := b.hasRun && b.registryUsers() > 0
		defaultBus.CompareAndSwap(s, &defaultState{bus: b, stopped: true, chosen: s.chosen, outlived: outlived})
	}
}

type busKey struct{}

func contextWithBus(ctx context.Context, b *Bus) context.Context {
	return context.WithValue(ctx, busKey{}, b)
}

// handlerContext completes the context of a handler. Start may have been called
// with a context that carries a transaction: that is not the handler's.
func (b *Bus) handlerContext(ctx context.Context) context.Context {
	return contextWithBus(ContextWithTx(ctx, nil), b)
}

// busFrom is the bus whose handler runs with ctx, or the default one.
func busFrom(ctx context.Context) (*Bus, error) {
	if b, ok := ctx.Value(busKey{}).(*Bus); ok {
		return b, nil
	}
	switch s := defaultBus.Load(); {
	case s == nil:
		return nil, ErrNoBus
	case s.ambiguous():
		return nil, severalBusesError{}
	default:
		return s.bus, nil
	}
}

// anyBusFrom is busFrom for a caller that writes nothing, and only needs a storage that recognizes
// a transaction. It returns nil if there is no bus.
func anyBusFrom(ctx context.Context) *Bus {
	if b, ok := ctx.Value(busKey{}).(*Bus); ok {
		return b
	}
	if s := defaultBus.Load(); s != nil {
		return s.bus
	}
	return nil
}
