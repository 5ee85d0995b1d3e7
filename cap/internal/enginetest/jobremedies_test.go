package enginetest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestTwoKindsOfJobWithOneIDAreToldOfIDFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, order := testrig.NewJournal(), cap.NewID()
		r := testrig.Running(t, cap.Options{}, subscribe.To("#", j.Handler))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "receipt", "receipt", cap.WithID(order)))
		if err := r.Publish(t.Context(), cap.NoTx, "reminder", "reminder", cap.WithID(order)); !errors.Is(err, cap.ErrDuplicate) || !strings.Contains(err.Error(), "cap.IDFor") {
			t.Errorf("the second job: %v", err)
		}
		for _, topic := range []string{"invoice", "reminder"} {
			testrig.Elapse(time.Second)
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, topic, topic, cap.WithID(cap.IDFor(topic, order))))
		}
		testrig.Elapse(time.Second)
		j.Is(t, "receipt", "invoice", "reminder")
	})
}

func TestCancelOfADueJobNamesARemedyThatWorks(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		workerRuns, inTx bool
		want             error
	}{
		"no worker has seen it": {want: operator.ErrInWork},
		"in a transaction":      {inTx: true, want: operator.ErrInWork},
		"it waits in the inbox": {workerRuns: true, want: operator.ErrNotDelayed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, id, ready := testrig.NewJournal(), cap.NewID(), time.Now().Add(10*time.Minute)
				r := testrig.New(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, s string) error {
					if time.Now().Before(ready) {
						return subscribe.Snooze(time.Until(ready))
					}
					return j.Handler(ctx, s)
				}))
				if c.workerRuns {
					r.Started(t)
				}
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "job", cap.WithID(id), cap.WithDelay(time.Minute)))
				testrig.Elapse(2 * time.Minute)
				err := r.Cancel(t.Context(), id)
				if c.inTx {
					err = r.InTx(t.Context(), func(ctx context.Context, _ cap.Tx) error { return r.Cancel(ctx, id) })
				}
				if !errors.Is(err, c.want) || !strings.Contains(err.Error(), "Operator.GiveUpMatching") || strings.Contains(err.Error(), "try again") {
					t.Fatalf("Cancel: %v", err)
				}
				done := 0
				for _, box := range []operator.Box{operator.Published, operator.Received} {
					result, err := r.MustOperator(t).GiveUpMatching(t.Context(), operator.Filter{Box: box, MessageID: id}, operator.Bulk{})
					testrig.MustDo(t, err)
					done += result.Done
				}
				if !c.workerRuns {
					r.Started(t)
				}
				testrig.Elapse(15 * time.Minute)
				if j.Want(t); done != 1 {
					t.Errorf("%d rows were given up", done)
				}
			})
		})
	}
}
