package saga_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const day = 24 * time.Hour

// call returns the last call of a step of the saga "1".
func (w *world) call(step int) sagastate.Call {
	w.Helper()
	s, err := w.operator(w.coordinator).Saga(w.Context(), "order", "1")
	w.must(err)
	return s.Steps[step].Calls[len(s.Steps[step].Calls)-1]
}

func (w *world) changed(r operator.Result, err error) {
	w.Helper()
	if w.must(errors.Join(err, r.Err())); r.Done != 1 {
		w.Fatalf("operator: %+v", r)
	}
}

func (w *world) retry() {
	w.Helper()
	w.changed(w.operator(w.coordinator).RetrySaga(w.Context(), "order", "1"))
}

func (w *world) resolve(step string) {
	w.Helper()
	w.changed(w.operator(w.coordinator).ResolveSaga(w.Context(), "order", "1", step, "by hand"))
}

func (w *world) failedMessages(bus *cap.Bus) []*operator.Message {
	w.Helper()
	page, err := w.operator(bus).List(w.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Page{})
	w.must(err)
	return page.Messages
}

// downtime passes with both services stopped, which is quick in virtual time.
func (w *world) downtime(d time.Duration) {
	w.Helper()
	w.must(errors.Join(w.other.Stop(w.Context()), w.coordinator.Stop(w.Context())))
	time.Sleep(d)
	w.must(errors.Join(w.other.Start(w.Context()), w.coordinator.Start(w.Context())))
	time.Sleep(time.Second)
}

// compensatingWithoutAReply starts a saga whose compensation of a waits for a paused participant.
func (w *world) compensatingWithoutAReply() {
	w.Helper()
	w.on("do-b", func(context.Context) error { return errors.Join(w.other.Pause("other"), saga.Refuse("no")) })
	w.start("1")
	if s := w.after(3*time.Minute, saga.NeedsAttention, "do-a"); !strings.Contains(s.Problem, "no reply") || w.call(0).Halted {
		w.Fatalf("%+v", s)
	}
}

func impatient(steps ...step) definition {
	return definition{Name: "order", Steps: steps, AttentionAfter: 2 * time.Minute}
}

func TestFailureOfAnEarlierCommandIsNotTakenForTheRetry(t *testing.T) {
	t.Parallel()
	inWorld(t, impatient(undoable("a"), undoable("b")), func(w *world) {
		w.compensatingWithoutAReply()
		w.retry()
		time.Sleep(10 * time.Second)
		w.on("undo-a", func(ctx context.Context) error {
			if info, _ := cap.InfoFromContext(ctx); !strings.Contains(string(info.Message.Body), `"retries":1`) {
				return subscribe.Reject(errDown)
			} else if info.Attempt == 1 {
				return subscribe.RetryAfter(time.Minute, errDown)
			}
			return nil
		})
		w.must(w.other.Resume("other"))
		w.after(30*time.Second, saga.Compensating, "do-a")
		w.after(time.Minute, saga.Compensated, "do-a undo-a")
	})
}

func TestFailureOfARetryAfterASuccessReportsTheSuccess(t *testing.T) {
	t.Parallel()
	var reject atomic.Bool
	inWorld(t, impatient(undoable("a")), func(w *world) {
		w.start("1")
		w.after(time.Second, saga.Completed, "do-a")
		reject.Store(true)
		w.repeatMessages()
		time.Sleep(time.Minute)
		replies := captest.Published[struct{ Outcome string }](w.T, w.other, "saga.order.v1")
		if fmt.Sprint(replies) != "[{succeeded} {succeeded}]" {
			w.Errorf("replies: %v", replies)
		}
	}, rejecting("do-a", &reject))
}

// rejecting adds middleware that rejects a topic's messages while reject is set.
func rejecting(topic string, reject *atomic.Bool) func(*cap.Options) {
	return func(o *cap.Options) {
		o.Middleware = append(o.Middleware, func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				if m.Topic == topic && reject.Load() {
					return subscribe.Reject(errors.New("not authorized"))
				}
				return next.Handle(ctx, m)
			})
		})
	}
}

func TestActionsDoNotBeginAfterTheirDeadline(t *testing.T) {
	t.Parallel()
	for late, want := range map[time.Duration]int{3 * time.Second: 20, time.Minute: 0} {
		inWorld(t, impatient(final("a")), func(w *world) {
			w.must(w.other.Pause("other"))
			for i := range 20 {
				w.start(fmt.Sprint(i))
			}
			w.must(w.coordinator.Pause("coordinator")) // no cancellation can come first
			time.Sleep(time.Minute + late)
			w.must(w.other.Resume("other"))
			time.Sleep(time.Second)
			w.must(w.coordinator.Resume("coordinator"))
			time.Sleep(time.Minute)
			status := map[int]saga.Status{20: saga.Completed, 0: saga.Compensated}[want]
			ended, err := w.operator(w.coordinator).Sagas(w.Context(), operator.SagaFilter{Status: status})
			if len(w.effects()) != want || len(ended) != 20 {
				w.Errorf("%s late: %d actions have run, and %d sagas are %s: %v", late, len(w.effects()), len(ended), status, err)
			}
		})
	}
}

func TestReplyThatContradictsAResolveNeedsAttention(t *testing.T) {
	t.Parallel()
	t.Run("cancellation", func(t *testing.T) {
		t.Parallel()
		def := impatient(undoable("a"), final("b"))
		def.FinishedTopic = "finished"
		inWorld(t, def, func(w *world) {
			w.returns("do-b", 10*time.Minute, nil) // it holds the marker, so the cancellation waits
			w.start("1")
			w.after(4*time.Minute, saga.NeedsAttention, "do-a")
			w.resolve("b")
			w.after(time.Minute, saga.Compensated, "do-a undo-a")
			if s := w.after(6*time.Minute, saga.NeedsAttention, "do-a undo-a do-b"); !strings.Contains(s.Problem, "step b: the action has run") {
				w.Error(s.Problem)
			}
			if r, err := w.operator(w.coordinator).RetrySaga(w.Context(), "order", "1"); err != nil || !errors.Is(r.Err(), operator.ErrNoAttention) {
				w.Errorf("retry of a conflict: %+v, %v", r, err)
			}
			w.resolve("b")
			w.repeatMessages()
			w.after(time.Minute, saga.Compensated, "do-a undo-a do-b")
			if ends := captest.Published[saga.State[data]](w.T, w.coordinator, "finished"); len(ends) != 1 {
				w.Errorf("ends: %+v", ends)
			}
		})
	})
	t.Run("compensation", func(t *testing.T) {
		t.Parallel()
		inWorld(t, impatient(undoable("a"), undoable("b")), func(w *world) {
			w.returns("do-b", 0, saga.Refuse("no"))
			w.returns("undo-a", 5*time.Minute, nil)
			w.start("1")
			w.after(3*time.Minute, saga.NeedsAttention, "do-a")
			w.resolve("a")
			w.after(time.Minute, saga.Compensated, "do-a")
			if s := w.after(2*time.Minute, saga.NeedsAttention, "do-a undo-a"); !strings.Contains(s.Problem, "done twice") {
				w.Error(s.Problem)
			}
		})
	})
}

func TestSagaWithLargeDataEnds(t *testing.T) {
	t.Parallel()
	def := definition{Name: "order", FinishedTopic: "finished", Steps: []step{{Name: "a", Action: saga.Send("do-a", func(data) []string { return nil })}}}
	inWorld(t, def, func(w *world) {
		_, err := def.Start(w.Context(), w.coordinator, cap.NoTx, "1", data{[]string{strings.Repeat("x", 20<<10)}})
		w.must(err)
		state := w.after(time.Second, saga.Completed, "do-a")
		end := captest.RequirePublished[saga.State[data]](w.T, w.coordinator, "finished")
		if !end.Truncated || end.ID != "1" || end.Status != saga.Completed || len(state.Data.Results[0]) != 20<<10 {
			w.Errorf("%+v", end)
		}
	}, func(o *cap.Options) { o.MaxBodySize = 16 << 10 })
}

// limitingSagas makes the storage refuse saga rows over a size.
func limitingSagas(limit int) func(*cap.Options) {
	return func(o *cap.Options) {
		sagas, _ := storage.As[storage.SagaStore](o.Storage)
		check := func(r storage.SagaRecord) error {
			if r.Run != "" && len(r.Content) > limit {
				return errors.New("packet too large")
			}
			return nil
		}
		o.Storage = faultstore.Wrap(o.Storage, faultstore.Hooks{
			InsertSaga: func(ctx context.Context, tx any, r storage.SagaRecord) (bool, error) {
				if err := check(r); err != nil {
					return false, err
				}
				return sagas.InsertSaga(ctx, tx, r)
			},
			UpdateSaga: func(ctx context.Context, tx storage.Tx, r storage.SagaRecord) error {
				if err := check(r); err != nil {
					return err
				}
				return sagas.UpdateSaga(ctx, tx, r)
			},
		})
	}
}

func TestStartRefusesDataThatLeavesNoRoomForItsHistory(t *testing.T) {
	t.Parallel()
	const limit = 1 << 20
	inWorld(t, abc(), func(w *world) {
		_, err := w.def.Start(w.Context(), w.coordinator, cap.NoTx, "1", data{[]string{strings.Repeat("x", limit-1000)}})
		if time.Sleep(time.Second); err == nil || len(w.effects()) > 0 {
			w.Errorf("%v; effects: %v", err, w.effects())
		}
	}, limitingSagas(limit))
}

func TestReplyThatCannotBeStoredIsNotTakenForNoReply(t *testing.T) {
	t.Parallel()
	last := final("b")
	last.Action = saga.Call("do-b", results, func(d *data, _ string) { d.Results = []string{strings.Repeat("x", 8<<10)} })
	inWorld(t, impatient(undoable("a"), last), func(w *world) {
		w.start("1")
		if s := w.after(10*time.Minute, saga.NeedsAttention, "do-a do-b"); !strings.Contains(s.Problem, "packet too large") || !w.call(1).HasRun() {
			w.Errorf("%+v", s)
		}
		w.resolve("b")
		w.after(time.Minute, saga.Completed, "do-a do-b")
	}, limitingSagas(4<<10))
}

func TestResolvingACancellationThatFoundTheActionDoneGoesForward(t *testing.T) {
	t.Parallel()
	last := final("b")
	last.Action = saga.Call("do-b", results, func(*data, int) {}) // the participant returns a string
	for _, retry := range []bool{false, true} {
		inWorld(t, impatient(undoable("a"), last), func(w *world) {
			w.returns("do-b", 90*time.Second, nil)
			w.start("1")
			w.after(2*time.Minute, saga.NeedsAttention, "do-a do-b")
			if retry { // which gets no reply
				w.must(w.other.Pause("other"))
				w.retry()
				w.after(3*time.Minute, saga.NeedsAttention, "do-a do-b")
				w.must(w.other.Resume("other"))
			}
			if call := w.call(1); call.Op != sagastate.Cancel || !call.HasRun() {
				w.Fatalf("%+v", call)
			}
			w.resolve("b")
			w.after(time.Minute, saga.Completed, "do-a do-b")
		})
	}
}

func TestEveryPermanentFailureOfACommandIsReported(t *testing.T) {
	t.Parallel()
	var always atomic.Bool
	always.Store(true)
	failingCommit := func(o *cap.Options) {
		var doomed atomic.Bool
		o.Middleware = append(o.Middleware, func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				doomed.Store(m.Topic == "undo-a")
				return next.Handle(ctx, m)
			})
		})
		o.Storage = faultstore.Wrap(o.Storage, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "SettleTx" && doomed.Load() {
				return errors.New("deferred constraint")
			}
			return nil
		}})
	}
	for cause, change := range map[string]func(*cap.Options){"not authorized": rejecting("undo-a", &always), "deferred constraint": failingCommit} {
		var callbacks atomic.Int64
		inWorld(t, definition{Name: "order", Steps: []step{undoable("a"), undoable("b")}}, func(w *world) {
			w.returns("do-b", 0, saga.Refuse("no"))
			w.start("1")
			if s := w.after(5*time.Minute, saga.NeedsAttention, "do-a"); !strings.Contains(s.Problem, cause) || !w.call(0).Halted || callbacks.Load() != 1 {
				w.Errorf("%+v; %d callbacks", s, callbacks.Load())
			}
		}, change, func(o *cap.Options) {
			o.FailedThresholdCallback = func(context.Context, cap.FailedInfo) { callbacks.Add(1) }
		})
	}
}

func TestPostponedCallbackRepeatsNoFailureReply(t *testing.T) {
	t.Parallel()
	var callbacks atomic.Int64
	inWorld(t, definition{Name: "order", Steps: []step{undoable("a"), undoable("b")}}, func(w *world) {
		published := func() int {
			listing, err := w.other.Options().Storage.List(w.Context(), storage.Filter{Box: storage.Outbox}, storage.Page{Limit: storage.MaxPage})
			w.must(err)
			return len(listing.Rows)
		}
		w.returns("do-b", 0, saga.Refuse("no"))
		w.returns("undo-a", 0, subscribe.Reject(errDown))
		w.start("1")
		w.after(time.Minute, saga.NeedsAttention, "do-a")
		before := published()
		callbacks.Store(0)
		w.after(2*time.Minute, saga.NeedsAttention, "do-a")
		if more := published() - before; more > 0 || callbacks.Load() == 0 {
			w.Errorf("%d more replies for %d more callbacks", more, callbacks.Load())
		}
		w.retry()
		w.after(time.Minute, saga.NeedsAttention, "do-a")
	}, func(o *cap.Options) {
		o.FailedThresholdCallback = func(ctx context.Context, _ cap.FailedInfo) {
			callbacks.Add(1)
			cap.PostponeCallback(ctx)
		}
	})
}

func TestRetryAfterTheRetention(t *testing.T) {
	t.Parallel()
	def := abc()
	def.Retention = day
	inWorld(t, def, func(w *world) {
		w.returns("do-c", 0, saga.Refuse("no"))
		w.returns("undo-b", 0, subscribe.Reject(errDown))
		w.start("1")
		w.after(time.Minute, saga.NeedsAttention, "do-a do-b")
		w.downtime(50 * time.Hour)
		for _, name := range []string{"a", "b"} { // the marker of a has expired
			w.on("undo-"+name, func(ctx context.Context) error {
				if result, err := saga.ActionResult[string](ctx); result != name {
					return subscribe.Reject(fmt.Errorf("result %q: %w", result, err))
				}
				return nil
			})
		}
		if len(w.failedMessages(w.other)) != 1 {
			w.Fatal("the first command should have failed")
		}
		w.retry()
		w.after(10*time.Second, saga.Compensated, "do-a do-b undo-b undo-a")
		if failed := w.failedMessages(w.other); len(failed) > 0 {
			w.Errorf("still failed after the retry: %+v", failed[0])
		}
		w.downtime(3 * day)
		w.repeatMessages()
		if time.Sleep(time.Minute); len(w.effects()["1"]) != 4 {
			w.Errorf("after the markers have expired: %q", w.effects())
		}
	})
}

func TestCommandWhoseMarkerMayHaveExpiredNeedsAttention(t *testing.T) {
	t.Parallel()
	def := impatient(undoable("a"), undoable("b"))
	def.Retention = day
	inWorld(t, def, func(w *world) {
		w.compensatingWithoutAReply()
		w.must(errors.Join(w.other.Stop(w.Context()), w.coordinator.Stop(w.Context())))
		time.Sleep(50 * time.Hour)
		_, err := w.markers.PurgeSagas(w.Context(), 10)
		w.must(err)
		w.must(w.coordinator.Start(w.Context())) // with AllowUnroutable, memqueue would drop an earlier reply
		w.must(w.other.Start(w.Context()))
		if s := w.after(2*time.Minute, saga.NeedsAttention, "do-a"); !strings.Contains(s.Problem, "older than the saga's Retention") || w.call(0).Halted {
			w.Errorf("%+v", s)
		}
	})
}

func TestParticipantsHonourAllowedReplyTopics(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		w.start("1")
		w.after(time.Second, saga.Completed, "do-a do-b do-c")
		for topic, allowed := range map[string]bool{"replies.x": true, "admin.wipe": false, "saga.other.v1": false, "saga.order.v1.x": false} {
			command := `{"saga":"order","id":%[1]q,"run":%[2]q,"step":"a","op":"action","reply_to":%[1]q,"valid_until":"2001-01-01T00:00:00Z","payload":[]}`
			w.must(w.coordinator.Publish(w.Context(), cap.NoTx, "do-a", json.RawMessage(fmt.Sprintf(command, topic, cap.NewID()))))
			time.Sleep(time.Second)
			if replies := captest.Published[json.RawMessage](w.T, w.other, topic); (len(replies) == 1) != allowed || (len(w.effects()[topic]) == 1) != allowed {
				w.Errorf("%s: replies %s, effects %q", topic, replies, w.effects()[topic])
			}
		}
		if failed := w.failedMessages(w.other); len(failed) != 3 || !strings.Contains(failed[0].LastError, "AllowedReplyTopics") {
			w.Errorf("%+v", failed)
		}
	}, func(o *cap.Options) { o.AllowedReplyTopics = []string{"replies.*"} })
}
