//go:build !capnofx

package cap_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// What the bus is made of is given in Options, or by the container.

func noHandlers() fx.Option { return cap.Handlers() } // asks for the bus

func supply(o cap.Options) fx.Option {
	o.Registry = &subscribe.Registry{}
	return fx.Supply(o)
}

func as[T any](constructor any) fx.Option {
	return fx.Provide(fx.Annotate(constructor, fx.As(fx.Self()), fx.As(new(T))))
}

func TestWhatIsMissingOrGivenTwiceIsNamed(t *testing.T) {
	t.Parallel()
	const storageSays, transportSays = "provide a storage.Storage", "provide a transport.Transport"
	for name, c := range map[string]struct {
		opts      []fx.Option
		says, not []string
	}{
		"nothing": {
			[]fx.Option{options()},
			[]string{"cap: Module", "Options.Storage: is required", "Options.Transport: is required"},
			nil,
		},
		"storage of its own type": { // the container does not see that it is a storage.Storage
			[]fx.Option{options(), fx.Provide(testrig.NewStore), as[transport.Transport](testrig.NewQueue)},
			[]string{"Options.Storage: is required", storageSays, "cap.ProvideStorage("},
			[]string{"Options.Transport"},
		},
		"transport of its own type": {
			[]fx.Option{options(), as[storage.Storage](testrig.NewStore), fx.Provide(testrig.NewQueue)},
			[]string{"Options.Transport: is required", transportSays, "cap.ProvideTransport("},
			[]string{"Options.Storage"},
		},
		"a storage with a missing dependency": {
			[]fx.Option{options(), fx.Provide(func(string) storage.Storage { return testrig.NewStore() }), as[transport.Transport](testrig.NewQueue)},
			[]string{storageSays, "missing dependency"},
			nil,
		},
		"no transport in the options": {
			[]fx.Option{supply(cap.Options{Storage: testrig.NewStore()})},
			[]string{transportSays},
			[]string{"Options.Storage"},
		},
		"storage twice": {
			[]fx.Option{supply(cap.Options{Storage: testrig.NewStore()}), as[storage.Storage](testrig.NewStore), as[transport.Transport](testrig.NewQueue)},
			[]string{"Options.Storage: is given twice: *memstore.Store in Options.Storage, and *memstore.Store by the container, as storage.Storage", "leave one"},
			[]string{"required", "Transport"},
		},
		"all twice": {
			[]fx.Option{
				supply(cap.Options{Storage: testrig.NewStore(), Transport: testrig.NewQueue(), Logger: quietLogger()}),
				as[storage.Storage](testrig.NewStore), as[transport.Transport](testrig.NewQueue), fx.Provide(quietLogger),
			},
			[]string{"in Options.Storage", "in Options.Transport", "in Options.Logger", "as storage.Storage", "as transport.Transport", "as *slog.Logger"},
			[]string{"required"},
		},
		"a storage that cannot be compared": {
			[]fx.Option{
				supply(cap.Options{Storage: unequal{testrig.NewStore(), nil}, Transport: testrig.NewQueue()}),
				fx.Provide(func() storage.Storage { return unequal{testrig.NewStore(), nil} }),
			},
			[]string{"Options.Storage: is given twice: cap_test.unequal in"},
			nil,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := fx.New(append(c.opts, fx.NopLogger, fx.Provide(cap.Module), noHandlers())...).Err()
			if _, ok := errors.AsType[*cap.FieldError](err); !ok {
				t.Fatalf("%v, want a *FieldError", err)
			}
			for _, text := range c.says {
				if !strings.Contains(err.Error(), text) {
					t.Errorf("%v\ndoes not say %q", err, text)
				}
			}
			for _, text := range c.not {
				if strings.Contains(err.Error(), text) {
					t.Errorf("%v\nsays %q", err, text)
				}
			}
		})
	}
}

// unequal cannot be compared with ==.
type unequal struct {
	storage.Storage

	_ []int
}

// TestOneValueInBothPlaces: options are often made of what is in the container.
func TestOneValueInBothPlaces(t *testing.T) {
	t.Parallel()
	var bus *cap.Bus
	var store *memstore.Store
	var out testrig.LockedBuffer
	app := fxtest.New(t, as[storage.Storage](testrig.NewStore), as[transport.Transport](testrig.NewQueue),
		fx.Provide(func() *slog.Logger { return slog.New(slog.NewTextHandler(&out, nil)) },
			func(s storage.Storage, tr transport.Transport, log *slog.Logger) cap.Options {
				return cap.Options{Storage: s, Transport: tr, Logger: log, Registry: &subscribe.Registry{}}
			}, cap.Module),
		fx.Populate(&bus, &store))
	app.RequireStart()
	if err := bus.Publish(t.Context(), cap.NoTx, "unrouted", 1); err != nil {
		t.Fatal(err)
	}
	app.RequireStop()
	if n := len(store.Records(storage.Outbox)); n != 1 {
		t.Errorf("%d rows in the storage of the options, want 1", n)
	}
	if !strings.Contains(out.String(), "bus started") {
		t.Error("the logger of the options was not used")
	}
}

// TestOptionsAlone: everything is in the options.
func TestOptionsAlone(t *testing.T) {
	t.Parallel()
	var bus *cap.Bus
	store := testrig.NewStore()
	app := fxtest.New(t, supply(cap.Options{Storage: store, Transport: testrig.NewQueue(), Logger: quietLogger()}),
		fx.Provide(cap.Module), fx.Populate(&bus))
	app.RequireStart()
	if err := bus.Publish(t.Context(), cap.NoTx, "unrouted", 1); err != nil {
		t.Fatal(err)
	}
	app.RequireStop()
	if n := len(store.Records(storage.Outbox)); n != 1 {
		t.Errorf("%d rows in the storage of the options, want 1", n)
	}
}

// TestOptionsAsAPointerAreRefused: the container does not see that they are meant,
// and a bus with other names would run.
func TestOptionsAsAPointerAreRefused(t *testing.T) {
	t.Parallel()
	opts := &cap.Options{DefaultGroupName: "shop", Registry: &subscribe.Registry{}}
	given := fx.Options(fx.NopLogger, as[storage.Storage](testrig.NewStore), as[transport.Transport](testrig.NewQueue), fx.Provide(cap.Module), noHandlers())
	if err := fx.New(fx.Supply(opts), given).Err(); err == nil || !strings.Contains(err.Error(), "missing type: gocap.Options (did you mean *gocap.Options?)") {
		t.Errorf("a pointer alone: %v", err)
	}
	value := fx.Provide(func(o *cap.Options) cap.Options { return *o })
	if err := fx.New(fx.Supply(opts), value, given).Err(); err != nil {
		t.Errorf("a pointer of which a constructor makes the value: %v", err)
	}
}

func TestMissingDependencyOfTheOptionsIsReported(t *testing.T) {
	t.Parallel()
	type environment string
	newOptions := func(e environment) cap.Options { return cap.Options{Version: string(e)} }
	err := fx.New(fx.NopLogger, adapters(), fx.Provide(newOptions, cap.Module), noHandlers()).Err()
	if err == nil || !strings.Contains(err.Error(), "missing type: cap_test.environment") {
		t.Errorf("got %v, want an error that names the dependency", err)
	}
}
