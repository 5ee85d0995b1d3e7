package saga_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

func TestOnlyItsSagaRetriesAFailedCommand(t *testing.T) {
	t.Parallel()
	keys, err := encryption.NewKeyRing("k", map[string][]byte{"k": []byte("0123456789abcdefghijklmnopqrstuv")})
	if err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*cap.Options){
		"plain":     func(*cap.Options) {},
		"encrypted": func(o *cap.Options) { o.Encryption = encryption.New(encryption.Config{Keys: keys}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inWorld(t, abc(), retryFailedCommands, change)
		})
	}
}

func retryFailedCommands(w *world) {
	const cause = "the warehouse is closed"
	op, err := operator.New(w.markers, operator.Config{}) // it has no keys
	w.must(err)
	failed := operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}, Topic: "undo-a"}
	w.returns("do-b", 0, saga.Refuse("no"))
	w.returns("undo-a", 0, subscribe.Reject(errors.New(cause)))
	w.start("1")
	for commands := 1; commands <= 2; commands++ {
		w.after(time.Minute, saga.NeedsAttention, "do-a")
		l, err := op.List(w.Context(), failed, operator.Page{})
		w.must(err)
		one, err := op.Requeue(w.Context(), operator.Received, l.Messages[0].ID)
		w.must(err)
		all, err := op.RetryMatching(w.Context(), failed, operator.Bulk{})
		w.must(err)
		if !errors.Is(one.Err(), operator.ErrSagaCommand) || all.Done != 0 || all.Refused != commands {
			w.Fatalf("%d commands: Requeue returns %+v, and RetryMatching %+v", commands, one, all)
		}
		w.after(time.Minute, saga.NeedsAttention, "do-a")
		s, err := w.operator(w.coordinator).Saga(w.Context(), "order", "1")
		w.must(err)
		runs, err := op.SagaCommands(w.Context(), l.Messages...)
		w.must(err)
		if !strings.Contains(s.Problem(), cause) || runs[l.Messages[0].ID] != s.Run {
			w.Errorf("the problem is %q, and the runs are %v", s.Problem(), runs)
		}
		if commands == 2 {
			w.returns("undo-a", 0, nil)
		}
		_, err = w.operator(w.coordinator).RetrySaga(w.Context(), "order", "1")
		w.must(err)
	}
	w.after(time.Minute, saga.Compensated, "do-a undo-a")
	if r, err := op.RetryMatching(w.Context(), failed, operator.Bulk{}); err != nil || r.Refused > 0 {
		w.Errorf("after the saga has ended: %+v, %v", r, err)
	}
	w.after(time.Minute, saga.Compensated, "do-a undo-a")
}
