package handlercall

import (
	"context"
	"reflect"
	"sync"
)

// txWrappers holds code pointers, so it grows with the program's text and not with its calls. The
// wrappers return plain functions, which can carry no mark of their own.
var txWrappers sync.Map //nolint:gochecknoglobals // it describes the program, not a bus

// TxWrapper returns fn, and notes that its code takes the inbox transaction before it calls the
// application's function. fn must be a function literal.
func TxWrapper[T any](fn func(context.Context, T) error) func(context.Context, T) error {
	txWrappers.LoadOrStore(reflect.ValueOf(fn).Pointer(), true)
	return fn
}

// IsTxWrapper reports whether fn has the code of a function that was passed to TxWrapper.
func IsTxWrapper[T any](fn func(context.Context, T) error) bool {
	_, ok := txWrappers.Load(reflect.ValueOf(fn).Pointer())
	return ok
}
