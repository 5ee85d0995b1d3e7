package cap_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// What was done while the database was unavailable, for longer than a lease, is not done
// again when it is back: its outcomes are kept until they can be stored.
func TestAnOutageOfTheDatabaseRepeatsNoRun(t *testing.T) {
	t.Parallel()
	for _, outage := range []time.Duration{10 * time.Second, 40 * time.Second, 10 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			j := newJournal()
			base := newRig(t, cap.Options{})
			f := &faults{}
			r := base.again(t, cap.Options{Storage: f.wrap(base.store)}, subscribe.To("t", func(ctx context.Context, s string) error {
				pause(time.Second)
				return j.handler(ctx, s)
			}, subscribe.Concurrency(4))).start(t)
			want := names("m", 40)
			for _, m := range want {
				if err := r.Publish(t.Context(), cap.NoTx, "t", m); err != nil {
					t.Fatal(err)
				}
			}
			elapse(3 * time.Second) // most wait in memory
			f.set(errInjected, anyStorageMethod)
			elapse(outage)
			f.clear()
			elapse(time.Minute)
			got := j.all()
			slices.Sort(got)
			slices.Sort(want)
			if !slices.Equal(got, want) {
				t.Errorf("after %s the handler has run %d times for %d messages", outage, len(got), len(want))
			}
			for _, rec := range r.store.Records(storage.Inbox) {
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
		base := newRig(t, cap.Options{})
		f := &faults{}
		runs, callbacks := 0, 0
		r := base.again(t, cap.Options{Storage: f.wrap(base.store), FailedRetryCount: 1, FailedThresholdCallback: func(context.Context, cap.FailedInfo) {
			callbacks++
			f.set(errInjected, anyStorageMethod)
		}}, subscribe.To("t", func(context.Context, string) error {
			runs++
			return errors.New("no")
		})).start(t)
		if err := r.Publish(t.Context(), cap.NoTx, "t", "m"); err != nil {
			t.Fatal(err)
		}
		elapse(time.Minute)
		f.clear()
		elapse(time.Minute)
		if f.on(anyStorageMethod) != nil || runs != 1 || callbacks != 1 {
			t.Errorf("%d runs, %d callbacks, want one each", runs, callbacks)
		}
	})
}
