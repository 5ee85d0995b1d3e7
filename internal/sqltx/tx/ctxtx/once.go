package ctxtx

import (
	"context"

	"github.com/capbus/gocap/internal/diag/callsite"
)

// The function of a tracker's Once can also write with a transaction or a context that it had before. No context
// shows that, so the Escapes of the transaction know which goroutines are inside such a function.

// onceCalls maps those goroutines to the contexts of their functions.
type onceCalls = map[uint64]context.Context

// enterOnce notes the calling goroutine until leave is called. e may be nil.
func (e *Escapes) enterOnce(ctx context.Context) (leave func()) {
	if e == nil {
		return func() {}
	}
	goroutine := callsite.GoroutineID()
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, nested := e.inOnce[goroutine]; nested || goroutine == 0 {
		return func() {}
	}
	if e.inOnce == nil {
		e.inOnce = onceCalls{}
	}
	e.inOnce[goroutine] = ctx
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.inOnce, goroutine)
	}
}

// callersOnce returns the context of the function that the calling goroutine is in, or nil.
func (e *Escapes) callersOnce() context.Context {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.inOnce) == 0 {
		return nil
	}
	return e.inOnce[callsite.GoroutineID()]
}

type ownerKey struct{}

// ForTxOf marks the context of Storage.Begin with the Escapes of the transaction, for CheckWrite. e may be nil.
func ForTxOf(ctx context.Context, e *Escapes) context.Context {
	return context.WithValue(ctx, ownerKey{}, e)
}

// CheckWrite precedes a statement that may write in a transaction, which was begun with txCtx. It refuses one from
// the function of CallInOnce.
func CheckWrite(ctx, txCtx context.Context) error {
	e, _ := txCtx.Value(ownerKey{}).(*Escapes)
	if e == nil {
		return nil
	}
	if state := From(ctx); state.InOnce && state.outsideOnce.Escapes == e {
		return Refuse(ctx, errInOnce)
	}
	if once := e.callersOnce(); once != nil {
		return Refuse(once, errInOnce) //nolint:contextcheck // the message whose function it is must fail
	}
	return nil
}
