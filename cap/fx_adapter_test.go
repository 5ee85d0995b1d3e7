//go:build !capnofx

package cap_test

import (
	"errors"
	"fmt"
	"log"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type closableStore struct {
	*memstore.Store

	onClose func()
}

func (s *closableStore) Close() error { s.onClose(); return nil }

func TestProvidedAdapterIsClosedAfterTheBus(t *testing.T) {
	t.Parallel()
	var bus *cap.Bus
	var closed string
	open := func(first string, injected int, second string) (*closableStore, error) {
		return &closableStore{memstore.New(memstore.Config{}), func() {
			closed += fmt.Sprintln(first, injected, second, bus.Health(t.Context()).Running)
		}}, nil
	}
	app := fx.New(fx.NopLogger, fx.Supply(7, cap.Options{Registry: &subscribe.Registry{}, Logger: quietLogger()}),
		fx.Provide(cap.Module), fx.Populate(&bus, new(*closableStore), new(*memqueue.Queue)),
		cap.ProvideStorage(open, "a", "b"), cap.ProvideTransport(memqueue.New, memqueue.Config{}))
	if err := errors.Join(app.Start(t.Context()), app.Stop(t.Context())); err != nil || closed != "a 7 b false\n" {
		t.Errorf("closed %q, %v", closed, err)
	}
}

func TestProvideExplainsMistakes(t *testing.T) {
	t.Parallel()
	for want, option := range map[string]fx.Option{
		"pass a function":               cap.ProvideStorage(memstore.New(memstore.Config{})),
		"returns a transport.Transport": cap.ProvideTransport(memstore.New),
		"argument of type string":       cap.ProvideStorage(memstore.New, "dsn"),
		"missing type: memstore.Config": cap.ProvideStorage(memstore.New),
		"no database":                   cap.ProvideStorage(func() (*closableStore, error) { return nil, errors.New("no database") }),
	} {
		if err := fx.New(fx.NopLogger, option).Err(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

//nolint:paralleltest // it replaces the default registry and log output
func TestSubscriptionsWithoutABusAreReported(t *testing.T) {
	const line = "fx.Invoke(func(*cap.Bus) {})"
	defer log.SetOutput(log.Writer())
	defer func(r *subscribe.Registry) { subscribe.Default = r }(subscribe.Default)
	for served, invoke := range map[bool]fx.Option{false: fx.Options(), true: fx.Invoke(func(*cap.Bus) {})} {
		synctest.Test(t, func(t *testing.T) {
			var logged testrig.LockedBuffer
			log.SetOutput(&logged)
			cap.SetDefault(nil) // an earlier case may have left a stopped bus
			subscribe.Default = &subscribe.Registry{}
			cap.Subscribe("a", testrig.Discard[int], subscribe.Group("g"))
			app := fx.New(fx.NopLogger, fx.Supply(cap.Options{}), fx.Provide(cap.Module), invoke,
				cap.ProvideStorage(memstore.New, memstore.Config{}), cap.ProvideTransport(memqueue.New, memqueue.Config{}))
			if err := app.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			testrig.Elapse(6 * time.Second)
			err := cap.Publish(t.Context(), cap.NoTx, "a", 1)
			if warned := logged.Has(line, "fx_adapter_test.go"); warned == served || strings.Contains(fmt.Sprint(err), line) == served {
				t.Errorf("served %v: warned %v, Publish returned %v", served, warned, err)
			}
			if err := app.Stop(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}
