package handlercall

import (
	"context"
	"reflect"
	"sync"
)

// txWrappers holds code pointers, so it grows with the program's text and not with its calls. The
// wrappers return plain functions, which can carry no mark of their own.
var txWrappers sync.Map //nolint:gochecknoglobals // it describes the program, not a bus

// question is a context with which a wrapper only says what it wraps. It calls none of its methods.
type question struct {
	context.Context //nolint:containedctx // it is a context

	wrapped any
}

// TxWrapper returns a handler that calls fn, which takes the inbox transaction and then calls wrapped,
// the application's function.
func TxWrapper[T any](wrapped any, fn func(context.Context, T) error) func(context.Context, T) error {
	handler := func(ctx context.Context, msg T) error {
		if q, asked := ctx.(*question); asked {
			q.wrapped = wrapped
			return nil
		}
		return fn(ctx, msg)
	}
	txWrappers.LoadOrStore(reflect.ValueOf(handler).Pointer(), true)
	return handler
}

// IsTxWrapper reports whether fn is a result of TxWrapper.
func IsTxWrapper[T any](fn func(context.Context, T) error) bool {
	_, ok := txWrappers.Load(reflect.ValueOf(fn).Pointer())
	return ok
}

// Unwrapped returns the application's function in a result of TxWrapper, and any other function itself.
func Unwrapped[T any](fn func(context.Context, T) error) any {
	if !IsTxWrapper(fn) {
		return fn
	}
	q := new(question)
	// A plain call would make linters ask every caller of subscribe.To for a context.
	reflect.ValueOf(fn).Call([]reflect.Value{reflect.ValueOf(q), reflect.Zero(reflect.TypeFor[T]())})
	return q.wrapped
}
