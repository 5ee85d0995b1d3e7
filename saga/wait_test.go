package saga_test

import (
	"context"
	"sync"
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

// A signal from one synctest bubble to another would crash the test binary.
func TestWaitIsNotSignalledByAnotherBus(t *testing.T) {
	t.Parallel()
	def := saga.Definition[int]{Name: "twin", Steps: []saga.Step[int]{{Name: "work", Action: saga.Send("work", func(n int) int { return n })}}}
	run := func(t *testing.T, work func()) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			bus := captest.New(t, def.Coordinator(), saga.Participant("work", func(context.Context, int) error {
				time.Sleep(time.Second) // until Wait has begun
				work()
				return nil
			}))
			if _, err := def.Start(t.Context(), bus, cap.NoTx, "a", 0); err != nil {
				t.Fatal(err)
			}
			if state, err := def.Wait(t.Context(), bus, "a"); err != nil || state.Status != saga.Completed {
				t.Errorf("%s: %v", state.Status, err)
			}
		})
	}
	waiting, finished := make(chan struct{}), make(chan struct{})
	var first sync.WaitGroup
	first.Go(func() {
		t.Run("first", func(t *testing.T) {
			run(t, func() { close(waiting); <-finished })
		})
	})
	<-waiting
	run(t, func() {})
	close(finished)
	first.Wait()
}
