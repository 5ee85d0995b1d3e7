package cap_test

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// everyHook returns a trace in which every hook and completion callback calls f.
func everyHook[T processor.Trace | subscribe.Trace](f func()) *T {
	var hook func(reflect.Type) reflect.Value
	hook = func(typ reflect.Type) reflect.Value {
		if typ.Kind() != reflect.Func {
			return reflect.Zero(typ)
		}
		return reflect.MakeFunc(typ, func([]reflect.Value) (results []reflect.Value) {
			f()
			for out := range typ.Outs() {
				results = append(results, hook(out))
			}
			return results
		})
	}
	trace := new(T)
	for _, field := range reflect.ValueOf(trace).Elem().Fields() {
		field.Set(hook(field.Type()))
	}
	return trace
}

// callHook calls a hook and its completion callback, and recovers as the engines do.
func callHook(ctx context.Context, hook reflect.Value) {
	defer func() { _ = recover() }()
	var args []reflect.Value
	for in := range hook.Type().Ins() {
		if in == reflect.TypeFor[context.Context]() {
			args = append(args, reflect.ValueOf(ctx))
		} else {
			args = append(args, reflect.Zero(in))
		}
	}
	if results := hook.Call(args); len(results) > 0 {
		callHook(ctx, results[len(results)-1])
	}
}

// The hooks are found by reflection, so that AddTrace cannot forget a new one.
func TestAddTraceKeepsEveryHook(t *testing.T) {
	t.Parallel()
	for panics, completions := range map[string][]string{"": {"own", "added"}, "own": {"added"}, "added": {"own"}} {
		var calls []string
		record := func(name string) func() {
			return func() {
				if calls = append(calls, name); name == panics {
					panic("a faulty hook")
				}
			}
		}
		bus, err := cap.New(cap.Options{
			Storage: memstore.New(memstore.Config{}), Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
			SendTrace: everyHook[processor.Trace](record("own")), HandleTrace: everyHook[subscribe.Trace](record("own")),
		})
		if err == nil {
			err = bus.AddTrace(everyHook[processor.Trace](record("added")), everyHook[subscribe.Trace](record("added")))
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, trace := range []reflect.Value{reflect.ValueOf(*bus.Options().SendTrace), reflect.ValueOf(*bus.Options().HandleTrace)} {
			for field, hook := range trace.Fields() {
				calls = nil
				callHook(t.Context(), hook)
				want := []string{"added", "own"}
				if field.Type.NumOut() > 0 {
					want = append(want, completions...)
				}
				if !slices.Equal(calls, want) {
					t.Errorf("%s.%s with a panic in %q: calls %v, want %v", trace.Type(), field.Name, panics, calls, want)
				}
			}
		}
	}
}
