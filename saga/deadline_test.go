package saga_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

func TestDeadlinesWaitWhileRepliesCannotBeRead(t *testing.T) {
	t.Parallel()
	var failing atomic.Bool // the cases take turns
	var release chan struct{}
	options := func(o *cap.Options) {
		if o.DefaultGroupName != "coordinator" {
			return
		}
		release = make(chan struct{})
		o.MaxInboxBacklog, o.FailedRetryCount = 10, 100
		o.Subscriptions = append(o.Subscriptions, subscribe.To("slow", func(context.Context, int) error {
			<-release
			return nil
		}, subscribe.Concurrency(1)))
		o.Middleware = append(o.Middleware, subscribe.Middleware(func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				if failing.Load() {
					return errDown
				}
				return next.Handle(ctx, m)
			})
		}))
	}
	for name, block := range map[string]func(w *world) (unblock func()){
		"paused by an operator": func(w *world) func() {
			op := w.operator(w.coordinator)
			w.changed(op.Pause(w.Context(), "coordinator", operator.PauseOptions{}))
			return func() { w.changed(op.Resume(w.Context(), "coordinator")) }
		},
		"the reply is retried": func(*world) func() {
			failing.Store(true)
			return func() { failing.Store(false) }
		},
		"a full backlog": func(w *world) func() {
			for i := range 2000 {
				w.must(w.other.Publish(w.Context(), cap.NoTx, "slow", i))
			}
			return func() { close(release) }
		},
	} {
		inWorld(t, abc(), func(w *world) {
			w.Log(name)
			w.returns("do-a", 10*time.Second, nil)
			w.start("1")
			time.Sleep(time.Second)
			unblock := block(w)
			w.after(7*time.Minute, saga.Running, "do-a")
			if notes := strings.Join(w.coordinator.Health(w.Context()).Notes, "\n"); !strings.Contains(notes, "past a deadline") {
				w.Errorf("notes: %s", notes)
			}
			unblock()
			w.after(5*time.Minute, saga.Completed, "do-a do-b do-c")
		}, options)
	}
}

func TestDeadlinePassesAfterAPauseWithoutAReply(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		w.returns("do-b", 0, subscribe.RetryAfter(time.Hour, errDown))
		w.start("1")
		time.Sleep(time.Second)
		w.must(w.coordinator.Pause("coordinator"))
		w.after(30*time.Minute, saga.Running, "do-a")
		if probes := captest.Published[saga.Info](w.T, w.coordinator, "saga.order.v1"); len(probes) == 0 || len(probes) > 35 {
			w.Errorf("%d probes in 30 minutes", len(probes))
		}
		w.must(w.coordinator.Resume("coordinator"))
		w.after(6*time.Minute, saga.Compensated, "do-a undo-a")
	})
}

func TestMiddlewareCannotStopTimeouts(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		w.returns("do-a", 0, subscribe.RetryAfter(time.Hour, errDown))
		w.start("1")
		w.after(2*time.Minute, saga.Compensated, "")
	}, func(o *cap.Options) {
		o.Middleware = append(o.Middleware, func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				if !strings.Contains(string(m.Body), `"id":"1"`) {
					return subscribe.Reject(errors.New("unknown order"))
				}
				return next.Handle(ctx, m)
			})
		})
	})
}
