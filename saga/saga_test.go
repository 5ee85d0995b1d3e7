package saga_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

var errDown = errors.New("down")

func TestStartIsTransactionalAndIdempotent(t *testing.T) {
	t.Parallel()
	def := abc()
	def.FinishedTopic = "finished"
	inWorld(t, def, func(w *world) {
		_ = w.coordinator.InTx(w.Context(), func(ctx context.Context, _ cap.Tx) error {
			_, err := def.Start(ctx, w.coordinator, nil, "1", data{})
			w.must(err)
			return errDown
		})
		if _, err := def.Wait(w.Context(), w.coordinator, "1"); !errors.Is(err, saga.ErrNotFound) {
			w.Errorf("after a rollback: %v", err)
		}
		if first, second := w.start("1"), w.start("1"); !first || second {
			w.Errorf("started: %t, then %t", first, second)
		}
		w.after(time.Second, saga.Completed, "do-a do-b do-c")
		w.repeatMessages()
		w.after(time.Minute, saga.Completed, "do-a do-b do-c")
		if done := captest.Published[saga.State[data]](w.T, w.coordinator, "finished"); len(done) != 1 || fmt.Sprint(done[0].Status, done[0].Data) != "completed{[a b c]}" {
			w.Errorf("finished: %+v", done)
		}
	})
}

func TestRefusalRollsBackAndCompensatesInReverse(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		w.returns("do-c", 0, fmt.Errorf("charge: %w", saga.Refuse("card declined")))
		w.returns("undo-b", time.Second, nil)
		w.start("1")
		if s := w.after(2*time.Second, saga.Compensated, "do-a do-b undo-b undo-a"); s.Reason != "step c refused: card declined" {
			w.Errorf("reason: %s", s.Reason)
		}
		w.returns("do-c", 0, nil)
		w.repeatMessages()
		w.after(time.Minute, saga.Compensated, "do-a do-b undo-b undo-a")
	})
}

func TestTimeouts(t *testing.T) {
	t.Parallel()
	late := subscribe.RetryAfter(3*time.Minute, errDown)
	for name, c := range map[string]struct {
		second  step
		takes   time.Duration
		err     error
		status  saga.Status
		effects string
	}{
		"the action arrives after its compensation": {undoable("b"), 0, late, saga.Compensated, "do-a undo-a"},
		"the action commits after the timeout":      {undoable("b"), 2 * time.Minute, nil, saga.Compensated, "do-a do-b undo-b undo-a"},
		"the action fails permanently":              {undoable("b"), 0, subscribe.Reject(errDown), saga.Compensated, "do-a undo-a"},
		"no compensation, cancelled in time":        {final("b"), 0, late, saga.Compensated, "do-a undo-a"},
		"no compensation, too late to cancel":       {final("b"), 2 * time.Minute, nil, saga.Completed, "do-a do-b"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, definition{Name: "order", Steps: []step{undoable("a"), c.second}}, func(w *world) {
				w.returns("do-b", c.takes, c.err)
				w.on("undo-b", func(ctx context.Context) error {
					if result, err := saga.ActionResult[string](ctx); result != "b" {
						w.Errorf("the action's result is %q: %v", result, err)
					}
					return nil
				})
				w.start("1")
				time.Sleep(time.Second)
				w.returns("do-b", 0, nil)
				w.after(5*time.Minute, c.status, c.effects)
			})
		})
	}
}

func TestParallelStepsAndConfirmation(t *testing.T) {
	t.Parallel()
	def := abc()
	def.Steps[1].WithPrevious, def.Steps[0].Confirm = true, saga.Send("confirm-a", results)
	inWorld(t, def, func(w *world) {
		w.returns("do-a", 10*time.Second, nil)
		w.start("1")
		w.after(time.Second, saga.Running, "do-b")
		w.after(10*time.Second, saga.Completed, "do-b do-a do-c confirm-a")
	})
	inWorld(t, def, func(w *world) {
		w.returns("do-a", 10*time.Second, nil)
		w.returns("do-b", 0, saga.Refuse("no"))
		w.start("1")
		w.after(11*time.Second, saga.Compensated, "do-a undo-a")
	})
}

func TestAfterThePointOfNoReturnARefusalIsRetried(t *testing.T) {
	t.Parallel()
	def := definition{Name: "order", Steps: []step{undoable("a"), final("b"), final("c")}}
	def.Steps[1].PointOfNoReturn = true
	inWorld(t, def, func(w *world) {
		w.returns("do-c", 0, saga.Refuse("not now"))
		w.start("1")
		w.after(90*time.Second, saga.NeedsAttention, "do-a do-b")
		w.returns("do-c", 0, nil)
		w.after(time.Minute, saga.Completed, "do-a do-b do-c")
	})
}

func TestFailedCompensationNeedsAttention(t *testing.T) {
	t.Parallel()
	for _, resolve := range []bool{false, true} {
		var calls atomic.Int64
		def := abc()
		def.OnAttention = func(context.Context, saga.State[data]) error { calls.Add(1); return nil }
		inWorld(t, def, func(w *world) {
			ctx, op := w.Context(), w.operator(w.coordinator)
			w.returns("do-c", 0, saga.Refuse("no"))
			w.returns("undo-b", 0, errDown)
			w.start("1")
			w.after(time.Minute, saga.Compensating, "do-a do-b")
			if s, err := def.Wait(ctx, w.coordinator, "1"); !errors.Is(err, saga.ErrNeedsAttention) || s.Problem != "step b, compensate: down" {
				w.Fatalf("%+v, %v", s, err)
			}
			captest.Drain(w.T, w.coordinator)
			if h := w.coordinator.Health(ctx); calls.Load() != 1 || !strings.Contains(strings.Join(h.Notes, ""), "1 order sagas need attention") {
				w.Errorf("%d callbacks; notes %q", calls.Load(), h.Notes)
			}
			if r, err := op.ResolveSaga(ctx, "order", "1", "a", "the wrong step"); err != nil || !errors.Is(r.Err(), operator.ErrNoAttention) {
				w.Errorf("%+v, %v", r, err)
			}
			w.returns("undo-b", 0, nil)
			w.repeatMessages() // an operator may be doing the work by hand
			w.after(time.Second, saga.NeedsAttention, "do-a do-b")
			effects := "do-a do-b undo-b undo-a"
			var err error
			if resolve {
				effects = "do-a do-b undo-a"
				_, err = op.ResolveSaga(ctx, "order", "1", "b", "refunded by hand")
			} else {
				_, err = op.RetrySaga(ctx, "order", "1")
			}
			w.must(err)
			w.after(10*time.Second, saga.Compensated, effects)
			w.repeatMessages() // including the compensation that failed
			w.after(time.Minute, saga.Compensated, effects)
		})
	}
}

func TestFailedForwardStepRunsOnlyWhenTheSagaIsRetried(t *testing.T) {
	t.Parallel()
	def := definition{Name: "order", Steps: []step{final("a"), final("b")}}
	def.Steps[0].PointOfNoReturn, def.Steps[1].Timeout = true, 0
	inWorld(t, def, func(w *world) {
		w.on("do-b", func(context.Context) error { panic("broken") })
		w.start("1")
		w.after(5*time.Minute, saga.NeedsAttention, "do-a")
		w.returns("do-b", 0, nil)
		w.repeatMessages()
		w.after(time.Second, saga.NeedsAttention, "do-a")
		_, err := w.operator(w.coordinator).RetrySaga(w.Context(), "order", "1")
		w.must(err)
		w.after(10*time.Second, saga.Completed, "do-a do-b")
	})
}

func TestMalformedReplyFailsVisibly(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		for step, outcome := range map[string]string{"A": "succeeded", "a": "ok"} {
			w.must(w.other.Publish(w.Context(), cap.NoTx, "saga.order.v1", map[string]string{"id": "1", "run": "r", "op": "action", "step": step, "outcome": outcome}))
		}
		time.Sleep(time.Second)
		if f, err := w.operator(w.coordinator).Failures(w.Context(), operator.Filter{Box: operator.Received}); err != nil || len(f.Groups) != 2 {
			w.Errorf("%+v, %v", f, err)
		}
	})
}

func TestPanicInTheDefinitionNeedsAttention(t *testing.T) {
	t.Parallel()
	def := abc()
	def.Steps[1].Action = saga.Send("do-b", func(d data) string { return d.Results[5] })
	inWorld(t, def, func(w *world) {
		w.start("1")
		if s := w.after(time.Second, saga.NeedsAttention, "do-a"); !strings.Contains(s.Problem, "index out of range") {
			w.Error(s.Problem)
		}
	})
}

func TestExpiredMarkersDoNotLetOldCommandsRun(t *testing.T) {
	t.Parallel()
	def := abc()
	def.Retention = 10 * time.Minute
	inWorld(t, def, func(w *world) {
		w.start("1")
		w.after(9*time.Minute, saga.Completed, "do-a do-b do-c")
		time.Sleep(10 * time.Minute)
		if _, err := def.Get(w.Context(), w.coordinator, "1"); !errors.Is(err, saga.ErrNotFound) {
			w.Errorf("after the retention: %v", err)
		}
		w.must(errors.Join(w.other.Stop(w.Context()), w.coordinator.Stop(w.Context())))
		time.Sleep(25 * time.Hour)
		if n, err := w.markers.PurgeSagas(w.Context(), 10); n != 3 {
			w.Errorf("%d markers expired: %v", n, err)
		}
		w.must(errors.Join(w.other.Start(w.Context()), w.coordinator.Start(w.Context())))
		w.returns("do-a", 10*time.Second, nil)
		w.start("1") // a new run, which the old replies must not advance
		w.repeatMessages()
		w.after(time.Second, saga.Running, "do-a do-b do-c")
		w.after(time.Minute, saga.Completed, "do-a do-b do-c do-a do-b do-c")
	})
}

func TestEverySagaEndsAllDoneOrAllUndone(t *testing.T) {
	t.Parallel()
	const seed = 22
	sagas := testenv.Sized(150, 50)
	def := definition{Name: "order", Steps: []step{undoable("a"), undoable("b"), undoable("c"), final("d")}}
	def.Steps[2].WithPrevious = true
	inWorld(t, def, func(w *world) {
		for topic := range strings.FieldsSeq("do-a do-b do-c do-d undo-a undo-b undo-c") {
			w.on(topic, func(ctx context.Context) error {
				message, _ := cap.InfoFromContext(ctx)
				command, _ := saga.InfoFromContext(ctx)
				var key [32]byte
				copy(key[:], fmt.Sprint(seed, topic, command.ID, "/", message.Attempt))
				random := rand.New(rand.NewChaCha8(key)) //nolint:gosec // reproducible
				time.Sleep(time.Duration(random.IntN(70)) * time.Second)
				switch n := random.IntN(10); {
				case n == 0 && command.Op == "action":
					return saga.Refuse("no")
				case n == 1 && message.Attempt == 1:
					return subscribe.RetryAfter(time.Minute, errDown)
				}
				return nil
			})
		}
		for i := range sagas {
			w.start(fmt.Sprint(i))
			if time.Sleep(2 * time.Second); i%50 == 49 {
				w.repeatMessages()
			}
		}
		time.Sleep(20 * time.Minute)
		effects, ends := w.effects(), map[saga.Status]int{}
		for i := range sagas {
			state, err := def.Get(w.Context(), w.coordinator, fmt.Sprint(i))
			w.must(err)
			var left []string
			for _, topic := range effects[state.ID] {
				if at := slices.Index(left, strings.TrimPrefix(topic, "un")); at >= 0 && left[at] != topic {
					left = slices.Delete(left, at, at+1)
				} else {
					left = append(left, topic)
				}
			}
			slices.Sort(left)
			if got := fmt.Sprint(state.Status, left); got != "completed[do-a do-b do-c do-d]" && got != "compensated[]" {
				w.Errorf("seed %d, saga %d: %s after %q", seed, i, state.Status, effects[state.ID])
			}
			ends[state.Status]++
		}
		if len(ends) != 2 {
			w.Errorf("seed %d: only %v", seed, ends)
		}
	})
}

func TestStartWithNoTxInTheContext(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		_, err := w.def.Start(cap.ContextWithTx(w.Context(), cap.NoTx), w.coordinator, nil, "1", data{})
		w.must(err)
		w.after(time.Second, saga.Completed, "do-a do-b do-c")
	})
}
