//go:build !capnofx

package cap

import (
	"fmt"
	"io"
	"reflect"
	"slices"

	"go.uber.org/fx"

	"github.com/capbus/gocap/internal/util/nilcheck"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// ProvideStorage provides the result of a constructor as its own type and as the storage of
// Module. If it has a Close method, it is closed after the bus has stopped.
//
//	cap.ProvideStorage(postgres.Open, dsn, postgres.Config{})
//	cap.ProvideStorage(gormstore.New, gormstore.Config{}) // on the application's *gorm.DB
//	cap.ProvideStorage(newStore)
//
// Each argument fills the first free parameter of its type. The other parameters come from
// the container. Add fx.Private to keep the storage inside its fx.Module.
func ProvideStorage(constructor any, args ...any) fx.Option {
	return provideAdapter[storage.Storage]("ProvideStorage", constructor, args)
}

// ProvideTransport is like ProvideStorage, for the transport:
//
//	cap.ProvideTransport(rabbitmq.New, rabbitmq.Config{URL: url})
func ProvideTransport(constructor any, args ...any) fx.Option {
	return provideAdapter[transport.Transport]("ProvideTransport", constructor, args)
}

func provideAdapter[T any](caller string, constructor any, args []any) fx.Option {
	fn, contract := reflect.ValueOf(constructor), reflect.TypeFor[T]()
	if fn.Kind() != reflect.Func || fn.IsNil() || !constructs(fn.Type(), contract) {
		return fx.Error(fmt.Errorf("cap: %s: got %T; pass a function that returns a %s and optionally an error, followed by its arguments",
			caller, constructor, contract))
	}
	var scope []any
	if i := slices.Index(args, any(fx.Private)); i >= 0 {
		scope = []any{fx.Private}
		args = slices.Concat(args[:i], args[i+1:])
	}
	bound, err := bindArguments(fn.Type(), args)
	if err != nil {
		return fx.Error(fmt.Errorf("cap: %s: %w", caller, err))
	}
	provider := closingProvider(fn, bound)
	if fn.Type().Out(0) != contract {
		provider = fx.Annotate(provider, fx.As(fx.Self()), fx.As(new(T)))
	}
	// Module takes its adapters as optional values, which would hide a missing dependency.
	return fx.Options(fx.Provide(append(scope, provider)...), fx.Invoke(func(T) {}))
}

func constructs(fn, contract reflect.Type) bool {
	return (fn.NumOut() == 1 || fn.NumOut() == 2 && fn.Out(1) == reflect.TypeFor[error]()) && fn.Out(0).Implements(contract)
}

// bindArguments returns a value for each parameter; it is invalid if args has none.
func bindArguments(fn reflect.Type, args []any) ([]reflect.Value, error) {
	free := slices.Collect(fn.Ins())
	if fn.IsVariadic() {
		free = free[:len(free)-1] // fx also leaves these out
	}
	bound := make([]reflect.Value, len(free))
	for _, arg := range args {
		i := slices.IndexFunc(free, func(t reflect.Type) bool { return t != nil && arg != nil && reflect.TypeOf(arg).AssignableTo(t) })
		if i < 0 {
			return nil, fmt.Errorf("%s has no parameter for the argument of type %T", fn, arg)
		}
		bound[i] = reflect.ValueOf(arg)
		free[i] = nil
	}
	return bound, nil
}

// closingProvider returns a constructor that takes the unbound parameters of fn, and closes
// the result when the application stops.
func closingProvider(fn reflect.Value, bound []reflect.Value) any {
	params := []reflect.Type{reflect.TypeFor[fx.Lifecycle]()}
	var unbound []int
	for i, v := range bound {
		if !v.IsValid() {
			params = append(params, fn.Type().In(i))
			unbound = append(unbound, i)
		}
	}
	return reflect.MakeFunc(reflect.FuncOf(params, slices.Collect(fn.Type().Outs()), false), func(injected []reflect.Value) []reflect.Value {
		args := slices.Clone(bound)
		for n, i := range unbound {
			args[i] = injected[n+1]
		}
		results := fn.Call(args)
		if c, ok := results[0].Interface().(io.Closer); ok && !nilcheck.IsNil(c) {
			injected[0].Interface().(fx.Lifecycle).Append(fx.StopHook(c.Close))
		}
		return results
	}).Interface()
}
