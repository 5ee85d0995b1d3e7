package saga_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

func approval() definition {
	def := abc()
	def.Steps[1] = step{Name: "b", Timeout: 10 * time.Minute, Action: saga.Await(func(d *data, by string) { d.Results = append(d.Results, by) })}
	return def
}

func (w *world) signal(by string) {
	w.Helper()
	w.must(w.def.Signal(w.Context(), w.other, cap.NoTx, "1", "b", by))
}

func (w *world) abort() error {
	return w.def.Abort(w.Context(), w.coordinator, "1", "no longer wanted")
}

func TestSignalIsTransactionalAndCountsOnce(t *testing.T) {
	t.Parallel()
	inWorld(t, approval(), func(w *world) {
		w.start("1")
		_ = w.other.InTx(w.Context(), func(ctx context.Context, tx cap.Tx) error {
			w.must(w.def.Signal(ctx, w.other, tx, "1", "b", "rolled back"))
			return errDown
		})
		w.after(5*time.Minute, saga.Running, "do-a")
		w.signal("first")
		time.Sleep(time.Second)
		w.signal("second")
		if s := w.after(time.Second, saga.Completed, "do-a do-c"); !slices.Equal(s.Data.Results, []string{"a", "first", "c"}) {
			w.Errorf("%q", s.Data.Results)
		}
		for want, err := range map[string]error{
			"no such step":    w.def.Signal(w.Context(), w.other, cap.NoTx, "1", "a", "x"),
			"awaits a string": w.def.Signal(w.Context(), w.other, cap.NoTx, "1", "b", 7),
			"the id must be":  w.def.Signal(w.Context(), w.other, cap.NoTx, "", "b", "x"),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				w.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

func TestEarlySignals(t *testing.T) {
	t.Parallel()
	inWorld(t, approval(), func(w *world) { // before the step's turn
		w.returns("do-a", 30*time.Second, nil)
		w.start("1")
		w.signal("early")
		w.after(time.Second, saga.Running, "")
		w.after(30*time.Second, saga.Completed, "do-a do-c")
	})
	inWorld(t, approval(), func(w *world) { // before the saga's start
		w.signal("early")
		time.Sleep(30 * time.Second)
		w.start("1")
		w.after(2*time.Minute, saga.Completed, "do-a do-c")
	})
}

func TestSignalReachesTheVersionOfItsSaga(t *testing.T) {
	t.Parallel()
	inWorld(t, approval(), func(w *world) {
		v2 := approval()
		v2.Version = 2
		captest.NewWith(w.T, w.options("second", w.states), v2.Coordinator())
		w.start("1")
		w.must(v2.Signal(w.Context(), w.other, cap.NoTx, "1", "b", "x"))
		w.after(time.Second, saga.Completed, "do-a do-c")
	})
}

func TestSignalAfterItsTimeout(t *testing.T) {
	t.Parallel()
	for _, hasEffect := range []bool{false, true} {
		def, want := approval(), saga.Compensated
		if hasEffect {
			def.Steps[1].Compensate, want = saga.Send("undo-b", results), saga.NeedsAttention
		}
		inWorld(t, def, func(w *world) {
			w.start("1")
			if s := w.after(11*time.Minute, saga.Compensated, "do-a undo-a"); s.Reason != "step b timed out: no signal within 10m0s" {
				w.Error(s.Reason)
			}
			w.signal("late")
			w.after(time.Second, want, "do-a undo-a")
		})
	}
}

func TestSignalThatFailsPermanentlyNeedsAttention(t *testing.T) {
	t.Parallel()
	def := approval()
	def.Steps[1].Compensate = saga.Send("undo-b", results)
	def.Steps[1].Action = saga.Await(func(_ *data, by string) { _ = by[5] })
	for _, early := range []bool{false, true} {
		for _, abort := range []bool{false, true} {
			inWorld(t, def, func(w *world) {
				if early {
					w.returns("do-a", 30*time.Second, nil)
				}
				w.start("1")
				time.Sleep(time.Second)
				w.signal("x")
				if s := w.after(testenv.Sized(time.Hour, 10*time.Minute), saga.NeedsAttention, "do-a"); !strings.Contains(s.Problem, "index out of range") {
					w.Error(s.Problem)
				}
				if abort {
					w.must(w.abort())
					w.after(time.Minute, saga.Compensated, "do-a undo-b undo-a")
				} else {
					w.signal("long enough")
					w.after(time.Minute, saga.Completed, "do-a do-c")
				}
			})
		}
	}
}

func TestLateSignalToARetiredVersionNeedsAttention(t *testing.T) {
	t.Parallel()
	def := approval()
	def.Steps[1].Compensate = saga.Send("undo-b", results)
	inWorld(t, def, func(w *world) {
		w.start("1")
		w.after(11*time.Minute, saga.Compensated, "do-a undo-a")
		w.must(w.coordinator.Stop(w.Context()))
		w.def.Version = 2
		next := captest.NewWith(w.T, w.options("coordinator", w.states), w.def.Coordinator())
		w.signal("late")
		time.Sleep(time.Second)
		if s, _ := w.def.Get(w.Context(), next, "1"); s.Status != saga.NeedsAttention || !strings.Contains(s.Problem, "the signal came after") {
			w.Errorf("%+v", s)
		}
		w.resolve("b")
		w.signal("late")
		time.Sleep(time.Second)
		if s, _ := w.def.Get(w.Context(), next, "1"); s.Status != saga.Compensated {
			w.Errorf("%+v", s)
		}
		w.must(errors.Join(next.Stop(w.Context()), w.other.Stop(w.Context())))
		for _, want := range []int{0, 1} { // after 20 and 40 days
			time.Sleep(20 * day)
			if n, err := w.states.PurgeSagas(w.Context(), 10); n != want {
				w.Errorf("%d sagas were deleted, want %d: %v", n, want, err)
			}
		}
	})
}

func TestAbort(t *testing.T) {
	t.Parallel()
	pivot := final("b")
	pivot.PointOfNoReturn = true
	parallel := final("c")
	parallel.WithPrevious = true
	waits := subscribe.RetryAfter(30*time.Second, errDown)
	for name, c := range map[string]struct {
		steps   []step
		slow    string // the topic that is in flight
		takes   time.Duration
		err     error
		refusal error
		status  saga.Status
		effects string
	}{
		"during an action":              {abc().Steps, "do-b", 20 * time.Second, nil, nil, saga.Compensated, "do-a do-b undo-b undo-a"},
		"during the last action":        {abc().Steps, "do-c", 0, waits, nil, saga.Compensated, "do-a do-b undo-b undo-a"},
		"while waiting for a signal":    {approval().Steps, "", 0, nil, nil, saga.Compensated, "do-a undo-a"},
		"before the point of no return": {[]step{undoable("a"), pivot, final("c")}, "do-b", 0, waits, nil, saga.Compensated, "do-a undo-a"},
		"during the point of no return": {[]step{undoable("a"), pivot, final("c")}, "do-b", 20 * time.Second, nil, nil, saga.Completed, "do-a do-b do-c"},
		"while a final action runs":     {[]step{undoable("a"), final("b")}, "do-b", 20 * time.Second, nil, nil, saga.Completed, "do-a do-b"},
		"during an irreversible action": {[]step{undoable("a"), final("b"), undoable("c")}, "do-b", 20 * time.Second, nil, nil, saga.Completed, "do-a do-b do-c"},
		"after an irreversible action":  {[]step{undoable("a"), final("b"), undoable("c")}, "do-c", 20 * time.Second, nil, saga.ErrTooLate, saga.Completed, "do-a do-b do-c"},
		"after the point of no return":  {[]step{undoable("a"), pivot, final("c")}, "do-c", 20 * time.Second, nil, saga.ErrTooLate, saga.Completed, "do-a do-b do-c"},
		"beside a final action":         {[]step{undoable("a"), undoable("b"), parallel}, "do-b", 20 * time.Second, nil, saga.ErrTooLate, saga.Completed, "do-a do-c do-b"},
		"after the end":                 {abc().Steps, "", 0, nil, saga.ErrTooLate, saga.Completed, "do-a do-b do-c"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, definition{Name: "order", Steps: c.steps}, func(w *world) {
				w.returns(c.slow, c.takes, c.err)
				w.start("1")
				time.Sleep(time.Second)
				w.returns(c.slow, 0, nil)
				if err := w.abort(); !errors.Is(err, c.refusal) {
					w.Errorf("got %v, want %v", err, c.refusal)
				}
				s := w.after(40*time.Second, c.status, c.effects)
				if c.status == saga.Compensated && (!strings.HasSuffix(s.Reason, "aborted: no longer wanted") || w.abort() != nil) {
					w.Errorf("reason %q; another abort: %v", s.Reason, w.abort())
				}
			})
		})
	}
}

func TestAbortInAHandlerCommitsWithIt(t *testing.T) {
	t.Parallel()
	inWorld(t, approval(), func(w *world) {
		w.start("1")
		w.must(w.other.Publish(w.Context(), cap.NoTx, "declined", "1"))
		w.after(time.Second, saga.Running, "do-a")
		w.after(time.Minute, saga.Compensated, "do-a undo-a")
	}, func(o *cap.Options) {
		if o.DefaultGroupName == "coordinator" {
			o.PollInterval = 100 * time.Millisecond
			o.Subscriptions = append(o.Subscriptions, subscribe.To("declined", func(ctx context.Context, id string) error {
				err := approval().Abort(ctx, cap.BusFromContext(ctx), id, "declined")
				if info, _ := cap.InfoFromContext(ctx); info.Attempt == 1 {
					return subscribe.RetryAfter(30*time.Second, errDown)
				}
				return err
			}))
		}
	})
}

func TestAlwaysCompensate(t *testing.T) {
	t.Parallel()
	def := abc()
	def.Steps[1].AlwaysCompensate = true
	for _, err := range []error{subscribe.RetryAfter(time.Hour, errDown), subscribe.Reject(errDown), saga.Refuse("duplicate charge")} {
		inWorld(t, def, func(w *world) {
			w.returns("do-b", 0, err)
			w.start("1")
			w.after(2*time.Minute, saga.Compensated, "do-a undo-b undo-a")
			w.returns("do-b", 0, nil)
			w.repeatMessages()
			w.after(time.Minute, saga.Compensated, "do-a undo-b undo-a")
		})
	}
}

func TestFailedCompensationInAnotherSystemIsNotHalted(t *testing.T) {
	t.Parallel()
	def := abc()
	def.Steps[0].AlwaysCompensate = true
	inWorld(t, def, func(w *world) {
		w.returns("do-b", 0, saga.Refuse("no"))
		w.returns("undo-a", 0, subscribe.Reject(errors.New("the gateway's answer was lost")))
		w.start("1")
		if w.after(time.Second, saga.NeedsAttention, "do-a"); w.call(0).Halted {
			w.Error("a manual refund is called safe")
		}
	})
}

func TestHeadersAreOnEveryCommand(t *testing.T) {
	t.Parallel()
	var tenants sync.Map
	def := abc()
	def.Steps[2] = final("c")
	inWorld(t, def, func(w *world) {
		w.returns("do-c", 0, subscribe.RetryAfter(time.Hour, errDown))
		_, err := def.StartWithHeaders(w.Context(), w.coordinator, cap.NoTx, "1", data{}, map[string]string{"tenant": "acme"})
		w.must(err)
		w.after(2*time.Minute, saga.Compensated, "do-a do-b undo-b undo-a")
		commands := 0
		for _, tenant := range tenants.Range {
			if commands++; tenant != "acme" {
				w.Errorf("tenant %q", tenant)
			}
		}
		if commands != 6 {
			w.Errorf("%d commands", commands)
		}
		waitsFirst := definition{Name: "order", Steps: approval().Steps[1:]}
		for _, name := range []string{"cap-corr-id", "", "a\x00"} {
			if _, err := waitsFirst.StartWithHeaders(w.Context(), w.coordinator, cap.NoTx, "2", data{}, map[string]string{name: "x"}); err == nil {
				w.Errorf("the header %q was accepted", name)
			}
		}
	}, func(o *cap.Options) {
		if o.DefaultGroupName == "other" {
			o.Middleware = append(o.Middleware, func(next subscribe.Handler) subscribe.Handler {
				return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
					tenants.Store(m.ID, m.Headers["tenant"])
					return next.Handle(ctx, m)
				})
			})
		}
	})
}
