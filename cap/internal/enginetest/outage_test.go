package enginetest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// What was done while the database was unavailable, for longer than a lease, is not done
// again when it is back: its outcomes are kept until they can be stored.
func TestAnOutageOfTheDatabaseRepeatsNoRun(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{10 * time.Second, 40 * time.Second, 10 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			j := testrig.NewJournal()
			base := testrig.New(t, cap.Options{})
			f := &testrig.Faults{}
			r := base.Again(t, cap.Options{Storage: f.Wrap(base.Store)}, subscribe.To("t", func(ctx context.Context, s string) error {
				testrig.Pause(time.Second)
				return j.Handler(ctx, s)
			}, subscribe.Concurrency(4))).Started(t)
			want := testrig.Names("m", 40)
			for _, m := range want {
				if err := r.Publish(t.Context(), cap.NoTx, "t", m); err != nil {
					t.Fatal(err)
				}
			}
			testrig.Elapse(3 * time.Second) // most wait in memory
			f.Set(testrig.ErrInjected, testrig.AnyStorageMethod)
			testrig.Elapse(outage)
			f.Clear()
			testrig.Elapse(time.Minute)
			got := j.All()
			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("after %s the handler has run %d times for %d messages", outage, len(got), len(want))
			}
			for _, rec := range r.Store.Records(storage.Inbox) {
				if rec.Status != storage.Succeeded {
					t.Errorf("a row is %v", rec.Status)
				}
			}
		})
	}
}

func TestAnOutageOfTheDatabaseRepeatsNoCallback(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		base := testrig.New(t, cap.Options{})
		f := &testrig.Faults{}
		runs, callbacks := 0, 0
		r := base.Again(t, cap.Options{Storage: f.Wrap(base.Store), FailedRetryCount: 1, FailedThresholdCallback: func(context.Context, cap.FailedInfo) {
			callbacks++
			f.Set(testrig.ErrInjected, testrig.AnyStorageMethod)
		}}, subscribe.To("t", func(context.Context, string) error {
			runs++
			return errors.New("no")
		})).Started(t)
		if err := r.Publish(t.Context(), cap.NoTx, "t", "m"); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Minute)
		f.Clear()
		testrig.Elapse(time.Minute)
		if f.On(testrig.AnyStorageMethod) != nil || runs != 1 || callbacks != 1 {
			t.Errorf("%d runs, %d callbacks, want one each", runs, callbacks)
		}
	})
}
