//go:build !capnofx

package cap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"

	"go.uber.org/fx"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// ModuleParams is what Module takes from the container. Provide Storage, Transport
// and Logger either here or in Options. ProvideStorage and ProvideTransport put an
// adapter into the container.
//
// Options are required, because fx silently omits an optional value whose constructor has a
// missing dependency.
type ModuleParams struct {
	fx.In

	Lifecycle     fx.Lifecycle
	Options       Options
	Storage       storage.Storage          `optional:"true"`
	Transport     transport.Transport      `optional:"true"`
	Logger        *slog.Logger             `optional:"true"`
	Subscriptions []subscribe.Subscription `group:"cap.subscriptions"`
	Schedules     []Schedule               `group:"cap.schedules"`
}

// ModuleResult is what Module provides.
type ModuleResult struct {
	fx.Out

	Bus       *Bus
	Publisher Publisher
}

// Module is a constructor for fx.Provide. fx builds lazily, so the bus is created, and
// starts and stops with the application, only if something depends on *Bus or
// Publisher. A service that only consumes uses Handlers or fx.Invoke(func(*cap.Bus)
// {}). If Options.Registry is nil, the bus becomes the default bus when it starts.
//
// For a second bus, make it private to an fx.Module and give it its own Registry:
// fx.Provide(newOptions, newStore, cap.Module, fx.Private). Every bus serves the
// subscriptions that it sees in the value group cap.subscriptions. A program without a
// transport uses New instead.
//
// Module fails if Storage or Transport is missing, a value is given twice, or New
// fails.
//
// Once its start timeout has passed, fx runs no OnStop hook. If another hook uses up that time, call
// Bus.Stop yourself.
func Module(p ModuleParams) (ModuleResult, error) {
	opts, err := p.options()
	if err != nil {
		return ModuleResult{}, fmt.Errorf("cap: Module: %w", err)
	}
	bus, err := New(opts)
	if err != nil {
		return ModuleResult{}, err
	}
	bus.withdraw() // until it starts: an application that does not start never stops its bus
	bus.hook(p.Lifecycle)
	return ModuleResult{Bus: bus, Publisher: bus}, nil
}

// options puts together what is given in Options and by the container.
func (p ModuleParams) options() (Options, error) {
	o := p.Options
	wrapper := takeTestWrapper(&o)
	err := errors.Join(
		pick(&o.Storage, p.Storage, "Storage", "storage.Storage"),
		pick(&o.Transport, p.Transport, "Transport", "transport.Transport"),
		pick(&o.Logger, p.Logger, "Logger", "*slog.Logger"),
		required(o.Storage, "Storage", "storage.Storage"),
		required(o.Transport, "Transport", "transport.Transport"),
	)
	if wrapper != nil && o.Transport != nil {
		o.Transport = wrapper.WrapProvided(o.Transport)
	}
	o.Subscriptions = slices.Concat(o.Subscriptions, p.Subscriptions)
	o.Schedules = slices.Concat(o.Schedules, p.Schedules)
	return o, err
}

// pick takes what the container provides, if it does. One value in both places is
// no contradiction: Options may be made of what is in the container.
func pick[T comparable](option *T, provided T, field, typ string) error {
	var none T
	if provided == none || same(*option, provided) {
		return nil
	}
	if *option != none {
		return &FieldError{Field: field, Problem: fmt.Sprintf("is given twice: %T in Options.%s, and %T by the container, as %s; leave one of them out "+
			"(in an fx.Module, fx.Private and fx.Decorate give the bus one of its own)", *option, field, provided, typ)}
	}
	*option = provided
	return nil
}

// same does not panic, as == of interfaces can.
func same(a, b any) bool { return reflect.ValueOf(a).Comparable() && a == b }

func required(v any, field, typ string) error {
	if v != nil {
		return nil
	}
	return &FieldError{Field: field, Problem: fmt.Sprintf("is required: give it in Options.%s, or provide a %s; "+
		"cap.Provide%s(constructor, args...) does that, "+
		"and fx silently omits a constructor that has a missing dependency", field, typ, field)}
}

// hook lets the bus start at this place in the order of the application, and stop
// at it, unless there is a later one.
func (b *Bus) hook(lc fx.Lifecycle) {
	b.hooks++ // nothing runs before the hooks
	place := b.hooks
	lc.Append(fx.Hook{
		OnStart: func(ctx context.Context) error {
			if place < b.hooks {
				return nil
			}
			return b.Start(ctx)
		},
		OnStop: b.Stop, // the latest comes first; for the others there is nothing to do
	})
}

// Handlers registers constructors of subscriptions with the bus of Module, and makes
// fx build that bus. A constructor returns a subscribe.Subscription or a slice of
// them, and optionally an error. It may depend on anything that its fx.Module sees,
// including *Bus and Publisher. The bus starts after the handlers' dependencies and
// stops before them.
func Handlers(ctors ...any) fx.Option {
	group := `group:"cap.handlers.` + NewID() + `"` // of this call alone, as its subscriptions are for one bus
	opts := make([]fx.Option, 0, len(ctors)+1)
	for _, ctor := range ctors {
		flatten, err := isSlice(ctor)
		if err != nil {
			return fx.Error(fmt.Errorf("cap: Handlers: %w", err))
		}
		tag := group
		if flatten {
			tag = strings.TrimSuffix(group, `"`) + `,flatten"`
		}
		opts = append(opts, fx.Provide(fx.Annotate(ctor, fx.ResultTags(tag)), fx.Private))
	}
	return fx.Options(append(opts, fx.Invoke(fx.Annotate(serve, fx.ParamTags("", "", group))))...)
}

// Schedules adds recurring messages to Options.Schedules of the bus of Module, and makes fx build
// that bus. A constructor can do the same with a result in the value group cap.schedules, which every
// bus that sees it declares.
func Schedules(schedules ...Schedule) fx.Option {
	return fx.Options(
		fx.Provide(fx.Annotate(func() []Schedule { return schedules }, fx.ResultTags(`group:"cap.schedules,flatten"`))),
		fx.Invoke(func(*Bus) {}),
	)
}

// serve gives the bus the subscriptions of one call of Handlers. The bus does not
// depend on them, or a service that publishes could not be a handler.
//
// Each call has a private value group, so two buses do not see each other's handlers.
func serve(lc fx.Lifecycle, b *Bus, subs []subscribe.Subscription) error {
	var errs []error
	for _, s := range subs {
		errs = append(errs, s.Validate())
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("cap: Handlers: %w", err)
	}
	b.more = append(b.more, subs...)
	b.hook(lc)
	return nil
}

// isSlice reports whether a constructor returns one subscription or a slice.
func isSlice(ctor any) (bool, error) {
	t := reflect.TypeOf(ctor)
	if t == nil || t.Kind() != reflect.Func {
		return false, fmt.Errorf("%T is not a constructor; give a function that returns a subscribe.Subscription", ctor)
	}
	if t.NumOut() == 1 || t.NumOut() == 2 && t.Out(1) == reflect.TypeFor[error]() {
		switch t.Out(0) {
		case reflect.TypeFor[subscribe.Subscription]():
			return false, nil
		case reflect.TypeFor[[]subscribe.Subscription]():
			return true, nil
		}
	}
	return false, errors.New(t.String() + " does not return a subscribe.Subscription or a slice of them, and optionally an error; " +
		"for a struct with tags, return subscribe.Tagged")
}
