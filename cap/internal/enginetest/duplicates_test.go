package enginetest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// A message that comes a hundred times is one row and one run in each group, for
// as long as the row is there: when it has expired and is deleted, the message is
// new again.
func TestDuplicateIsHandledAgainAfterItsRowExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		in := func(group string) subscribe.Subscription {
			return subscribe.To("t", func(ctx context.Context, s string) error { return j.Handler(ctx, group+" "+s) }, subscribe.Group(group))
		}
		r := testrig.Running(t, cap.Options{SucceedMessageExpiredAfter: time.Hour, CollectorCleaningInterval: time.Minute}, in("a"), in("b"))
		deliver := func() {
			for range 100 {
				if n := r.Queue.Inject(&cap.Message{ID: "1", Topic: "t", Body: []byte(`"m"`)}); n != 2 {
					t.Fatalf("%d groups take the topic, want 2", n)
				}
			}
			testrig.Elapse(time.Second)
		}
		want := []string{"a m", "b m"}
		for range 3 { // until shortly before the row expires
			deliver()
			if got, rows := j.Sorted(), len(r.Store.Records(storage.Inbox)); !slices.Equal(got, want) || rows != 2 {
				t.Fatalf("handled %v, %d rows; want %v, and two", got, rows, want)
			}
			testrig.Elapse(19 * time.Minute)
		}
		testrig.Elapse(10 * time.Minute)
		if rows := len(r.Store.Records(storage.Inbox)); rows != 0 {
			t.Fatalf("%d rows are left after they have expired", rows)
		}
		deliver()
		if got, rows := j.Sorted(), len(r.Store.Records(storage.Inbox)); !slices.Equal(got, []string{"a m", "a m", "b m", "b m"}) || rows != 2 {
			t.Errorf("handled %v, %d rows; want each once more", got, rows)
		}
	})
}

// TestAnOutcomeThatIsStoredTwiceIsCountedOnce: whether a write that failed has
// taken place is not known, so it is done again.
func TestAnOutcomeThatIsStoredTwiceIsCountedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var settled atomic.Bool
		var runs atomic.Int64
		base := testrig.New(t, cap.Options{})
		store := faultstore.Wrap(base.Store, faultstore.Hooks{
			Settle: func(ctx context.Context, m faultstore.Member, outcomes []storage.Outcome) ([]storage.ID, error) {
				lost, err := m.Settle(ctx, outcomes...)
				if m.Instance.Box == storage.Inbox && !settled.Swap(true) {
					return nil, errors.New("the connection was lost after the commit")
				}
				return lost, err
			},
		})
		r := base.Again(t, cap.Options{Storage: store, FailedRetryCount: 10},
			subscribe.To("t", func(context.Context, string) error {
				runs.Add(1)
				return errors.New("no")
			})).Started(t)
		if err := r.Publish(t.Context(), cap.NoTx, "t", "x"); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Hour)
		if rec := r.Row(t, storage.Inbox); runs.Load() != 10 || rec.Retries != 10 {
			t.Errorf("%d runs, %d attempts counted", runs.Load(), rec.Retries)
		}
	})
}
