package saga_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// startWithBackup starts the saga "1", and returns a storage that has it at its first step.
func (w *world) startWithBackup() *memstore.Store {
	w.Helper()
	w.returns("do-a", time.Second, nil)
	w.start("1")
	rows, err := w.states.Sagas(w.Context(), storage.SagaQuery{Name: w.def.Name, ID: "1", Limit: 1})
	w.must(err)
	var state sagastate.Saga
	w.must(json.Unmarshal(rows[0], &state))
	record, err := sagastore.Record(&state)
	w.must(err)
	backup := memstore.New(memstore.Config{})
	tx, err := backup.Begin(w.Context())
	w.must(err)
	_, err = backup.InsertSaga(w.Context(), tx.Value(), record)
	w.must(errors.Join(err, tx.Commit()))
	return backup
}

func (w *world) restore(backup *memstore.Store) {
	w.Helper()
	w.must(w.coordinator.Stop(w.Context()))
	w.coordinator = captest.NewWith(w.T, w.options("coordinator", backup), w.def.Coordinator())
}

// replayReplies sends the replies again whose bodies contain the text.
func (w *world) replayReplies(text string) {
	w.Helper()
	for _, rec := range w.markers.Records(storage.Outbox) {
		if rec.Topic != "effect" && strings.Contains(string(rec.Body), text) {
			filter := operator.Filter{Box: operator.Published, MessageID: rec.ID.String()}
			_, err := w.operator(w.other).Replay(w.Context(), filter, operator.Bulk{ConfirmReplay: true, ForGroup: "coordinator"})
			w.must(err)
		}
	}
}

func chargeAndShip() definition {
	return definition{Name: "order", Steps: []step{undoable("a"), final("b")}}
}

func TestRestoredSagaThatHasTimedOutNeedsAttentionAfterAReplay(t *testing.T) {
	t.Parallel()
	inWorld(t, chargeAndShip(), func(w *world) {
		backup := w.startWithBackup()
		w.after(2*time.Minute, saga.Completed, "do-a do-b")
		w.restore(backup)
		w.after(time.Minute, saga.Compensated, "do-a do-b undo-a")
		w.replayReplies("")
		w.after(time.Minute, saga.NeedsAttention, "do-a do-b undo-a")
		_, err := w.operator(w.coordinator).ResolveSaga(w.Context(), "order", "1", "b", "returned")
		w.must(err)
		w.repeatMessages()
		w.after(time.Minute, saga.Compensated, "do-a do-b undo-a")
	})
}

func TestRestoredSagaRemembersAReplyThatComesEarly(t *testing.T) {
	t.Parallel()
	for _, inTime := range []bool{true, false} {
		inWorld(t, chargeAndShip(), func(w *world) {
			backup := w.startWithBackup()
			w.after(10*time.Second, saga.Completed, "do-a do-b")
			w.restore(backup)
			w.replayReplies(`"step":"b"`)
			w.after(20*time.Second, saga.Running, "do-a do-b")
			if inTime {
				w.replayReplies(`"step":"a"`)
				w.after(2*time.Minute, saga.Completed, "do-a do-b")
			} else {
				w.after(2*time.Minute, saga.NeedsAttention, "do-a do-b undo-a")
			}
		})
	}
}

func TestRestoredSagaDoesNotCompleteAfterAForgottenCompensation(t *testing.T) {
	t.Parallel()
	inWorld(t, chargeAndShip(), func(w *world) {
		backup := w.startWithBackup()
		w.must(w.coordinator.Pause("coordinator"))
		time.Sleep(2 * time.Second)
		_, err := w.operator(w.coordinator).AbortSaga(w.Context(), "order", "1", "cancelled")
		w.must(err)
		time.Sleep(10 * time.Second)
		w.must(w.coordinator.Resume("coordinator"))
		w.after(10*time.Second, saga.Compensated, "do-a undo-a")
		w.restore(backup)
		w.replayReplies("")
		w.after(time.Minute, saga.NeedsAttention, "do-a undo-a do-b")
	})
}
