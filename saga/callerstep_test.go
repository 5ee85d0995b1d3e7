package saga_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/subscribe"
)

// byCaller returns a step that has only a compensation.
func byCaller(name string) step {
	return step{Name: name, Compensate: saga.Send("undo-"+name, results)}
}

func afterCaller(steps ...step) definition {
	return definition{Name: "order", Steps: append([]step{byCaller("a"), byCaller("b")}, steps...)}
}

func TestCallersStepsSendNothingOnSuccess(t *testing.T) {
	t.Parallel()
	def := afterCaller(undoable("c"))
	def.Retention = 2 * time.Minute // less than twice the default Timeout, which these steps do not have
	inWorld(t, def, func(w *world) {
		w.start("1")
		state := w.after(time.Second, saga.Completed, "do-c")
		for i, step := range state.Steps {
			if c := step.Calls[0]; len(step.Calls) != 1 || c.Op != sagastate.Action || c.Outcome != sagastate.Succeeded || c.BeforeStart != (i < 2) {
				w.Errorf("step %s has the calls %+v", step.Name, step.Calls)
			}
		}
	})
}

func TestCallersStepsAreCompensatedOnceAndLast(t *testing.T) {
	t.Parallel()
	parallel := undoable("d")
	parallel.WithPrevious = true
	pivot := final("c")
	pivot.PointOfNoReturn = true
	refuse := func(topic string) func(*world) {
		return func(w *world) { w.returns(topic, time.Second, saga.Refuse("no")) }
	}
	for name, c := range map[string]struct {
		def     definition
		fault   func(*world)
		effects string
	}{
		"the first action refuses":       {afterCaller(undoable("c")), refuse("do-c"), "undo-b undo-a"},
		"a later action refuses":         {afterCaller(undoable("c"), final("d")), refuse("do-d"), "do-c undo-c undo-b undo-a"},
		"a parallel action refuses":      {afterCaller(undoable("c"), parallel), refuse("do-d"), "do-c undo-c undo-b undo-a"},
		"the point of no return refuses": {afterCaller(pivot), refuse("do-c"), "undo-b undo-a"},
		"an action times out": {
			afterCaller(final("c")), func(w *world) { w.returns("do-c", 0, subscribe.RetryAfter(time.Hour, errDown)) }, "undo-b undo-a",
		},
		"no signal comes": {
			afterCaller(step{Name: "c", Action: saga.Await[data, string](nil), Timeout: time.Minute}), func(*world) {}, "undo-b undo-a",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, c.def, func(w *world) {
				c.fault(w)
				w.start("1")
				w.after(5*time.Minute, saga.Compensated, c.effects)
				w.repeatMessages()
				w.after(time.Minute, saga.Compensated, c.effects)
			})
		})
	}
}

func TestCallersStepsAreRepairedAfterAnAbort(t *testing.T) {
	t.Parallel()
	inWorld(t, afterCaller(step{Name: "c", Action: saga.Await[data, string](nil), Timeout: time.Hour}), func(w *world) {
		broken := subscribe.Reject(errDown)
		w.returns("undo-a", 0, broken)
		w.returns("undo-b", 0, broken)
		w.start("1")
		if err := w.def.Signal(w.Context(), w.coordinator, cap.NoTx, "1", "a", "paid"); err == nil {
			w.Error("a step without an Action takes a signal")
		}
		w.must(w.def.Abort(w.Context(), w.coordinator, "1", "cancelled"))
		w.after(time.Minute, saga.NeedsAttention, "")

		op := w.operator(w.coordinator)
		w.returns("undo-b", 0, nil)
		_, err := op.RetrySaga(w.Context(), "order", "1")
		w.must(err)
		w.after(time.Minute, saga.NeedsAttention, "undo-b")
		_, err = op.ResolveSaga(w.Context(), "order", "1", "a", "rejected by hand")
		w.must(err)
		w.after(time.Minute, saga.Compensated, "undo-b")
	})
}

// An operator who resolves the last conflict has no definition, and reads the Retention from the first step.
func TestSagaWithACallersStepKeepsItsRetentionAfterAConflict(t *testing.T) {
	t.Parallel()
	payment := step{Name: "c", Action: saga.Await[data, string](nil), Compensate: saga.Send("undo-c", results), Timeout: time.Minute}
	def := afterCaller(payment)
	def.Retention = 3 * time.Hour
	inWorld(t, def, func(w *world) {
		w.start("1")
		w.after(5*time.Minute, saga.Compensated, "undo-b undo-a")
		w.must(def.Signal(w.Context(), w.coordinator, cap.NoTx, "1", "c", "paid"))
		w.after(time.Minute, saga.NeedsAttention, "undo-b undo-a")
		_, err := w.operator(w.coordinator).ResolveSaga(w.Context(), "order", "1", "c", "refunded")
		w.must(err)
		w.after(def.Retention-time.Minute, saga.Compensated, "undo-b undo-a")
		time.Sleep(2 * time.Minute)
		_, err = w.states.PurgeSagas(w.Context(), 10)
		w.must(err)
		if _, err := def.Get(w.Context(), w.coordinator, "1"); !errors.Is(err, saga.ErrNotFound) {
			w.Errorf("after the Retention: %v, want ErrNotFound", err)
		}
	})
}

func TestReplacingAwaitByACallersStepNeedsANewVersion(t *testing.T) {
	t.Parallel()
	awaiting := afterCaller(undoable("c"))
	awaiting.Steps[1].Action = saga.Await[data, string](nil)
	awaiting.Steps[1].Timeout = time.Hour
	inWorld(t, awaiting, func(w *world) {
		if err := w.tryStart(afterCaller(undoable("c")).Coordinator()); !errors.Is(err, saga.ErrOtherDefinition) {
			w.Errorf("got %v, want ErrOtherDefinition", err)
		}
	})
}

func TestMisplacedCallersStepIsRefused(t *testing.T) {
	t.Parallel()
	const (
		misplaced = "Action is required"
		option    = "only Name and Compensate"
	)
	for name, c := range map[string]struct {
		change  func(*definition)
		problem string
	}{
		"no action follows": {func(d *definition) { d.Steps = d.Steps[:2] }, misplaced},
		"after an action":   {func(d *definition) { d.Steps = append(d.Steps, byCaller("d"), undoable("e")) }, misplaced},
		"no compensation":   {func(d *definition) { d.Steps[0] = step{Name: "a"} }, misplaced},
		"Confirm":           {func(d *definition) { d.Steps[0].Confirm = saga.Send("confirm-a", results) }, option},
		"Timeout":           {func(d *definition) { d.Steps[0].Timeout = time.Minute }, option},
		"AlwaysCompensate":  {func(d *definition) { d.Steps[0].AlwaysCompensate = true }, option},
		"WithPrevious":      {func(d *definition) { d.Steps[1].WithPrevious = true }, option},
		"PointOfNoReturn":   {func(d *definition) { d.Steps[1].PointOfNoReturn = true }, option},
		"beside an action":  {func(d *definition) { d.Steps[2].WithPrevious = true }, "cannot have WithPrevious"},
		"a bad topic":       {func(d *definition) { d.Steps[0].Compensate = saga.Send("undo.*", results) }, "topic"},
		"Await":             {func(d *definition) { d.Steps[0].Compensate = saga.Await[data, string](nil) }, "use saga.Send"},
	} {
		def := afterCaller(undoable("c"))
		c.change(&def)
		if got := fmt.Sprint(def.Validate()); !strings.Contains(got, c.problem) {
			t.Errorf("%s: got %s, want %q", name, got, c.problem)
		}
	}
}
