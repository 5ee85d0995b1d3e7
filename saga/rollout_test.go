package saga_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

type extendedData struct {
	Results  []string
	Currency string
}

// extended is abc with one more field in its data.
func extended() saga.Definition[extendedData] {
	def, payload := saga.Definition[extendedData]{Name: "order"}, func(d extendedData) []string { return d.Results }
	for _, name := range []string{"a", "b", "c"} {
		def.Steps = append(def.Steps, saga.Step[extendedData]{
			Name: name, Timeout: time.Minute, Compensate: saga.Send("undo-"+name, payload),
			Action: saga.Call("do-"+name, payload, func(d *extendedData, r string) { d.Results = append(d.Results, r) }),
		})
	}
	return def
}

func TestSagaContinuesAfterAFieldIsAddedWithoutANewVersion(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		ctx := w.Context()
		if err := w.tryStart(extended().Coordinator()); !errors.Is(err, saga.ErrOtherDefinition) {
			w.Errorf("beside the old definition: %v", err)
		}
		w.returns("do-a", 10*time.Second, nil)
		w.returns("do-c", 0, subscribe.RetryAfter(time.Hour, errDown))
		w.start("1")
		w.must(w.coordinator.Stop(ctx))
		next := captest.NewWith(w.T, w.options("coordinator", w.states), extended().Coordinator())
		if unserved, err := w.operator(next).UnservedSagaVersions(ctx, "order"); err != nil || len(unserved) > 0 {
			w.Errorf("unserved: %q, %v", unserved, err)
		}
		w.after(3*time.Minute, saga.Compensated, "do-a do-b undo-b undo-a")
		if s, err := extended().Get(ctx, next, "1"); err != nil || !slices.Equal(s.Data.Results, []string{"a", "b"}) {
			w.Errorf("%+v, %v", s, err)
		}
	})
}

func TestChangeWithoutANewVersionIsRefusedWhileBothRun(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		ctx, changed := w.Context(), abc()
		changed.Steps[1].Compensate = saga.Send("undo-c", results)
		if err := w.tryStart(changed.Coordinator()); !errors.Is(err, saga.ErrOtherDefinition) || !strings.Contains(err.Error(), "an instance runs v1-") {
			w.Errorf("beside the old definition: %v", err)
		}
		w.must(w.coordinator.Stop(ctx))
		next := captest.NewWith(w.T, w.options("coordinator", w.states), changed.Coordinator())
		if err := w.coordinator.Start(ctx); !errors.Is(err, saga.ErrOtherDefinition) {
			w.Errorf("beside the new definition: %v", err)
		}

		// A process that only starts sagas still has the old definition.
		w.start("1")
		w.must(errors.Join(next.Stop(ctx), next.Start(ctx)))
		if unserved, err := w.operator(next).UnservedSagaVersions(ctx, "order"); err != nil || !slices.Equal(unserved, []string{"v1"}) {
			w.Errorf("unserved: %q, %v", unserved, err)
		}
		time.Sleep(time.Hour) // the reply must outlast its attempts
		w.must(next.Stop(ctx))
		changed.Version = 2
		captest.NewWith(w.T, w.options("coordinator", w.states), abc().Coordinator(), changed.Coordinator())
		w.after(2*time.Minute, saga.Completed, "do-a do-b do-c")
	})
}

// During a rollout, an instance that has only the old version receives replies of the new one.
func TestNewVersionBesideAnOlderInstanceOfTheGroup(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		v2 := abc()
		v2.Version = 2
		next := captest.NewWith(w.T, w.options("coordinator", w.states), abc().Coordinator(), v2.Coordinator())
		w.must(next.Pause("coordinator"))
		_, err := v2.Start(w.Context(), next, cap.NoTx, "1", data{})
		w.must(err)
		w.def = v2
		w.after(5*time.Minute, saga.Running, "do-a")
		w.must(next.Resume("coordinator"))
		w.after(3*time.Minute, saga.Completed, "do-a do-b do-c")
	})
}

func TestNewVersionBesideAnOlderInstanceWithAnAuditSubscription(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		// With Ordered, the older instance is the only receiver.
		audit := subscribe.To("#", func(context.Context, *cap.Message) error { return nil }, subscribe.Ordered())
		w.must(w.coordinator.Stop(w.Context()))
		captest.NewWith(w.T, w.options("coordinator", w.states), audit, abc().Coordinator())
		time.Sleep(time.Second)
		w.def.Version = 2
		w.coordinator = captest.NewWith(w.T, w.options("coordinator", w.states), audit, abc().Coordinator(), w.def.Coordinator())
		ids := strings.Split("0123456789", "")
		for _, id := range ids {
			w.start(id)
		}
		time.Sleep(5 * time.Minute)
		for _, id := range ids {
			if s, err := w.def.Get(w.Context(), w.coordinator, id); err != nil || s.Status != saga.Completed {
				w.Errorf("saga %s is %s: %v", id, s.Status, err)
			}
		}
	})
}

func TestNewVersionStartsWithinAShortDeadline(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		audit := subscribe.To("#", func(context.Context, *cap.Message) error { return nil }, subscribe.Ordered())
		w.must(w.coordinator.Stop(w.Context()))
		w.def.Version = 2
		w.coordinator = captest.NewWith(w.T, w.options("coordinator", w.states), audit, abc().Coordinator(), w.def.Coordinator())
		w.must(w.coordinator.Stop(w.Context()))
		captest.NewWith(w.T, w.options("coordinator", w.states), audit, abc().Coordinator())
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(w.Context(), 5*time.Second)
		defer cancel()
		w.must(w.coordinator.Start(ctx))
		w.start("1")
		w.after(5*time.Minute, saga.Completed, "do-a do-b do-c")
	})
}
