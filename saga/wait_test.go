package saga_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/saga"
)

func TestWaitReturnsWhenTheSagaEndsInThisProcess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		def := saga.Definition[int]{Name: "waited", Steps: []saga.Step[int]{{Name: "work", Action: saga.Send("work", func(n int) int { return n })}}}
		done := make(chan time.Time, 1)
		bus := captest.New(t, def.Coordinator(), saga.Participant("work", func(context.Context, int) error {
			time.Sleep(5 * time.Second)
			done <- time.Now()
			return nil
		}))
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			if _, err := def.Start(t.Context(), bus, cap.NoTx, id, 0); err != nil {
				t.Fatal(err)
			}
			state, err := def.Wait(t.Context(), bus, id)
			if late := time.Since(<-done); err != nil || state.Status != saga.Completed || late > 50*time.Millisecond {
				t.Errorf("%s, %s after the last step: %v", state.Status, late, err)
			}
		}
	})
}
