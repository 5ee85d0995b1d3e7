package cap_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// withEmptyDefaults runs a test in virtual time, without a default bus and with an empty default registry.
func withEmptyDefaults(t *testing.T, test func(*testing.T)) {
	t.Helper()
	defer func(r *subscribe.Registry) { subscribe.Default = r }(subscribe.Default)
	defer cap.SetDefault(nil)
	subscribe.Default = &subscribe.Registry{}
	cap.SetDefault(nil)
	synctest.Test(t, test)
}

// startOnDefaultRegistry starts a bus without an Options.Registry, on adapters of its own.
func startOnDefaultRegistry(t *testing.T, subs ...subscribe.Subscription) *testrig.Rig {
	t.Helper()
	r := &testrig.Rig{Store: testrig.NewStore(), Queue: testrig.NewQueue()}
	var err error
	r.Bus, err = cap.New(cap.Options{Storage: r.Store, Transport: r.Queue, DefaultGroupName: "test", Logger: quietLogger(), Subscriptions: subs})
	if err != nil {
		t.Fatal(err)
	}
	return r.Started(t)
}

// wantDefaultOutbox checks that cap.Publish writes to the outbox of r.
func wantDefaultOutbox(t *testing.T, r *testrig.Rig) {
	t.Helper()
	before := len(r.Store.Records(storage.Outbox))
	if err := cap.Publish(t.Context(), cap.NoTx, "note", "text"); err != nil {
		t.Fatal(err)
	}
	if added := len(r.Store.Records(storage.Outbox)) - before; added != 1 {
		t.Errorf("the expected bus has got %d messages, want 1", added)
	}
}

func TestPackageFunctionsDoNotGuessBetweenTwoBuses(t *testing.T) { //nolint:paralleltest // the default registry and bus are global
	withEmptyDefaults(t, func(t *testing.T) {
		t.Helper()
		first := startOnDefaultRegistry(t)
		testrig.Running(t, cap.Options{}) // a bus with its own registry does not count
		wantDefaultOutbox(t, first)

		j := testrig.NewJournal()
		forward := func(ctx context.Context, text string) error { return cap.Publish(ctx, nil, "out", text) }
		second := startOnDefaultRegistry(t, subscribe.To("in", forward), subscribe.To("out", j.Handler))
		_, cancelErr := cap.CancelTimer(t.Context(), cap.NoTx, "reminder")
		for name, err := range map[string]error{
			"Publish":     cap.Publish(t.Context(), cap.NoTx, "note", "text"),
			"PublishMany": cap.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "note", Msg: "text"}),
			"CancelTimer": cancelErr,
		} {
			if !errors.Is(err, cap.ErrNoBus) || !strings.Contains(err.Error(), "several buses") {
				t.Errorf("%s: %v, want ErrNoBus for several buses", name, err)
			}
		}
		if cap.Default() != nil {
			t.Error("one of two buses is the default")
		}
		if err := subscribe.Default.Add(subscribe.To("late", j.Handler)); !errors.Is(err, subscribe.ErrRegistryInUse) {
			t.Errorf("Add: %v, want ErrRegistryInUse", err)
		}

		if err := second.Publish(t.Context(), cap.NoTx, "in", "from a handler"); err != nil {
			t.Fatal(err)
		}
		j.Wait(t, 1)

		if err := second.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantDefaultOutbox(t, first)
	})
}

func TestSetDefaultChoosesBetweenTwoBuses(t *testing.T) { //nolint:paralleltest // the default registry and bus are global
	withEmptyDefaults(t, func(t *testing.T) {
		t.Helper()
		first, second := startOnDefaultRegistry(t), startOnDefaultRegistry(t)
		for _, r := range []*testrig.Rig{first, second} {
			cap.SetDefault(r.Bus)
			wantDefaultOutbox(t, r)
		}
		if err := errors.Join(second.Stop(t.Context()), second.Start(t.Context())); err != nil {
			t.Fatal(err)
		}
		wantDefaultOutbox(t, second)
	})
}

func TestChosenBusSurvivesARestartOfBoth(t *testing.T) { //nolint:paralleltest // the default registry and bus are global
	withEmptyDefaults(t, func(t *testing.T) {
		t.Helper()
		other, chosen := startOnDefaultRegistry(t), startOnDefaultRegistry(t)
		cap.SetDefault(chosen.Bus)
		for _, step := range []func(context.Context) error{chosen.Stop, other.Stop, other.Start, chosen.Start} {
			testrig.MustDo(t, step(t.Context()))
			wantDefaultOutbox(t, chosen)
		}

		testrig.MustDo(t, errors.Join(chosen.Stop(t.Context()), other.Stop(t.Context())))
		wantDefaultOutbox(t, startOnDefaultRegistry(t)) // a new bus still replaces a stopped one
	})
}

func TestStoppedBusIsNoDefaultWhileTheOtherRuns(t *testing.T) { //nolint:paralleltest // the default registry and bus are global
	withEmptyDefaults(t, func(t *testing.T) {
		t.Helper()
		first := startOnDefaultRegistry(t)
		startOnDefaultRegistry(t)
		testrig.MustDo(t, first.Stop(t.Context()))
		if err := cap.Publish(t.Context(), cap.NoTx, "note", "text"); !errors.Is(err, cap.ErrNoBus) {
			t.Errorf("got %v, want ErrNoBus", err)
		}
	})
}
