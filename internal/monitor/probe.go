package monitor

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/message/tenant"
)

// probeLimit bounds one check.
const probeLimit = 3 * time.Second

// probe runs a check that may hang. Concurrent callers share one call, so hung calls
// do not pile up. The zero value is ready.
type probe[T any] struct {
	mu     sync.Mutex
	flight *flight[T]
}

type flight[T any] struct {
	done chan struct{}
	val  T
	err  error
}

var errNoReply = errors.New("no reply in time")

// ask returns the result, or an error if ctx ends first.
func (p *probe[T]) ask(ctx context.Context, f func(ctx context.Context) (T, error)) (val T, err error) {
	p.mu.Lock()
	fl := p.flight
	if fl == nil {
		fl = &flight[T]{done: make(chan struct{})}
		p.flight = fl
		go p.fly(tenant.With(context.WithoutCancel(ctx), ""), fl, f) // a pool's hook may give a tenant fewer privileges
	}
	p.mu.Unlock()
	timer := time.NewTimer(probeLimit + probeLimit/10) // f should have returned by then
	defer timer.Stop()
	select {
	case <-fl.done:
	case <-timer.C:
		err = errNoReply
	case <-ctx.Done():
		err = fmt.Errorf("%w: %w", errNoReply, context.Cause(ctx))
	}
	select {
	case <-fl.done: // perhaps in the same moment
		return fl.val, fl.err
	default:
		return val, err
	}
}

func (p *probe[T]) fly(ctx context.Context, fl *flight[T], f func(ctx context.Context) (T, error)) {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	defer func() {
		if v := recover(); v != nil {
			fl.err = fmt.Errorf("panic: %v", v)
		}
		p.mu.Lock()
		p.flight = nil
		p.mu.Unlock()
		close(fl.done)
	}()
	fl.val, fl.err = f(ctx)
}
