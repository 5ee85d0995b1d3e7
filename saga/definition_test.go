package saga_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

// tryStart starts and stops another instance of the coordinating service.
func (w *world) tryStart(subs ...subscribe.Subscription) error {
	o := cap.Options{Registry: &subscribe.Registry{}, Subscriptions: subs}
	w.options("coordinator", w.states)(&o)
	bus, err := cap.New(o)
	if err != nil {
		return err
	}
	return errors.Join(bus.Start(w.Context()), bus.Stop(w.Context()))
}

func TestInvalidDefinitionFailsAtStart(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		for problem, change := range map[string]func(*definition){
			"no Steps":                     func(d *definition) { d.Steps = nil },
			"Name must have":               func(d *definition) { d.Name = "a.b" },
			"another step has this Name":   func(d *definition) { d.Steps[1].Name = "a" },
			"Action is required":           func(d *definition) { d.Steps[1] = step{Name: "b"} },
			"is nil":                       func(d *definition) { d.Steps[1].Compensate = saga.Send[data, int]("t", nil) },
			"topic":                        func(d *definition) { d.Steps[1].Action = saga.Send("a.*", results) },
			"30*time.Second":               func(d *definition) { d.Steps[0].Timeout = 30 },
			"twice the Timeout":            func(d *definition) { d.Retention = time.Minute },
			"first step":                   func(d *definition) { d.Steps[0].WithPrevious = true },
			"after the point of no return": func(d *definition) { d.Steps[0].PointOfNoReturn = true },
			"cannot run in parallel":       func(d *definition) { d.Steps[2].PointOfNoReturn, d.Steps[2].WithPrevious = true, true },
		} {
			def := abc()
			change(&def)
			if err := w.tryStart(def.Coordinator()); err == nil || !strings.Contains(err.Error(), problem) {
				w.Errorf("want %q, got %v", problem, err)
			}
		}
		if err := (saga.Definition[struct{ amount int }]{}).Validate(); !strings.Contains(err.Error(), "amount") {
			w.Errorf("an unexported field: %v", err)
		}
	})
}

func TestInvalidNameGetsASuggestion(t *testing.T) {
	t.Parallel()
	for name, similar := range map[string]string{
		"cosec.CreateOrder":      "cosec-CreateOrder",
		" create / order_2.":     "create-order_2",
		strings.Repeat("a", 101): strings.Repeat("a", 100),
	} {
		def := definition{Name: name, Steps: []step{undoable("a")}}
		def.Steps[0].Name = name
		if err := def.Validate(); err == nil || strings.Count(err.Error(), `such as "`+similar+`"`) != 2 {
			t.Errorf("%q: want %q for the saga and its step, got %v", name, similar, err)
		}
		def.Name = similar
		def.Steps[0].Name = similar
		if err := def.Validate(); err != nil {
			t.Errorf("the suggestion is refused: %v", err)
		}
	}
	if err := (definition{Name: "...", Steps: abc().Steps}).Validate(); err == nil || strings.Contains(err.Error(), "such as") {
		t.Errorf("a name without a usable character: %v", err)
	}
}

func TestChangedDefinitionLeavesRunningSagasAlone(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		w.returns("do-b", 0, subscribe.RetryAfter(time.Hour, errDown))
		w.start("1")
		w.after(time.Second, saga.Running, "do-a")
		w.must(w.coordinator.Stop(w.Context()))

		changed := abc()
		changed.Steps[0].Timeout = time.Hour
		w.must(w.tryStart(changed.Coordinator()))
		changed.Steps = changed.Steps[1:]
		otherData := saga.Definition[struct{ Results []int }]{Name: "order"}
		for _, name := range []string{"a", "b", "c"} {
			payload := func(struct{ Results []int }) int { return 0 }
			otherData.Steps = append(otherData.Steps, saga.Step[struct{ Results []int }]{Name: name, Action: saga.Send("do-"+name, payload), Compensate: saga.Send("undo-"+name, payload)})
		}
		for _, sub := range []subscribe.Subscription{changed.Coordinator(), otherData.Coordinator()} {
			if err := w.tryStart(sub); !errors.Is(err, saga.ErrOtherDefinition) {
				w.Errorf("a change without a new version: %v", err)
			}
		}

		changed.Version = 2
		next := captest.NewWith(w.T, w.options("coordinator", w.states), changed.Coordinator())
		w.after(7*time.Minute, saga.Running, "do-a")
		if _, err := changed.Get(w.Context(), next, "1"); !errors.Is(err, saga.ErrOtherDefinition) || next.Health(w.Context()).Sagas[0].Overdue != 1 {
			w.Errorf("%v; %+v", err, next.Health(w.Context()))
		}
		w.must(w.coordinator.Start(w.Context()))
		// The timeout takes 35 s. Either coordinator may then receive each of the two replies, and
		// the old one finds those of the other only at its next lease renewal.
		w.after(3*time.Minute, saga.Compensated, "do-a undo-a")
	})
}

// Sagas in progress and participants in other languages depend on these.
func TestStoredAndWireFormatsAreStable(t *testing.T) {
	t.Parallel()
	def := definition{Name: "order", Steps: []step{undoable("a")}}
	def.Steps[0].Action = saga.Call("foreign", func(data) int64 { return 9007199254740993 }, func(d *data, r string) { d.Results = []string{r} })
	inWorld(t, def, func(w *world) {
		captest.NewWith(w.T, func(o *cap.Options) { o.Transport = w.queue }, subscribe.To("foreign", func(ctx context.Context, m *cap.Message) error {
			head := `{"saga":"order","id":"1","run":"` + m.Headers["cap-corr-id"] + `","step":"a","op":"action",`
			if want := head + `"reply_to":"saga.order.v1","valid_until":"2000-01-31T00:00:00Z","deadline":"2000-01-01T00:01:00Z","payload":9007199254740993}`; string(m.Body) != want {
				w.Errorf("got  %s\nwant %s", m.Body, want)
			}
			return cap.Publish(ctx, nil, "saga.order.v1", json.RawMessage(head+`"outcome":"succeeded","result":"ok"}`))
		}))
		w.start("1")
		w.after(time.Second, saga.Completed, "")
		stored, err := w.operator(w.coordinator).Saga(w.Context(), "order", "1")
		if err != nil || stored.Definition != "v1-e40c712037cd" || string(stored.Data) != `{"Results":["ok"]}` {
			w.Errorf("%+v, %v", stored, err)
		}
	})
}
