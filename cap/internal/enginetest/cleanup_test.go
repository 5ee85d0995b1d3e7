package enginetest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestShortLivedInstancesDeleteExpiredInboxRows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts := cap.Options{SucceedMessageExpiredAfter: time.Hour}
		sub := subscribe.To("t", testrig.Discard[string])
		r := testrig.Running(t, opts, sub)
		testrig.PublishNumbers(t, r, "t", 10, 0)
		testrig.Elapse(time.Minute)
		testrig.MustDo(t, r.Stop(t.Context()))
		testrig.Elapse(2 * time.Hour)

		r.Again(t, opts, sub).Started(t)
		testrig.Elapse(time.Minute)
		if n := len(r.Store.Records(storage.Inbox)); n != 10 {
			t.Errorf("%d of 10 rows are left while their duplicates may still arrive", n)
		}
		testrig.Elapse(20 * time.Second)
		if n := len(r.Store.Records(storage.Inbox)); n != 0 {
			t.Errorf("%d expired rows are left after 80 s", n)
		}
	})
}

func TestRowsThatAreSlowToDeleteExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := testrig.NewStore()
		limited := faultstore.Wrap(store, faultstore.Hooks{Purge: func(ctx context.Context, p storage.Purge) (int, error) {
			if min(p.Limit, len(store.Records(p.Box))) > 20 {
				testrig.Pause(2 * time.Second)
				return 0, errors.New("canceling statement due to statement timeout")
			}
			return store.Purge(ctx, p)
		}})
		r := testrig.Running(t, cap.Options{Storage: limited, SucceedMessageExpiredAfter: time.Minute}, subscribe.To("t", testrig.Discard[string]))
		testrig.PublishNumbers(t, r, "t", 200, 0)
		testrig.Elapse(11 * time.Minute)
		if n := len(store.Records(storage.Outbox)) + len(store.Records(storage.Inbox)); n != 0 {
			t.Errorf("%d of 400 expired rows are left", n)
		}
	})
}

func TestHistoriesOfJobsThatSucceedJustBeforeTheEnd(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, killed := range map[string]bool{"stopped": false, "killed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				const jobs = 200
				var fixed atomic.Bool
				j, r := testrig.NewJournal(), testrig.New(t, cap.Options{})
				bus, kill := killable(t, r, cap.Options{FailedMessageExpiredAfter: 100 * 365 * day}, subscribe.To("t", func(ctx context.Context, s string) error {
					if fixed.Load() {
						return j.Handler(ctx, s)
					}
					return errors.New("broken")
				}))
				wantHistories := func(want int) {
					t.Helper()
					entries, err := r.Store.Entries(t.Context(), storage.EntryQuery{Kind: metadata.Attempts, Limit: 2 * jobs})
					if err != nil || len(entries) != want {
						t.Fatalf("%d histories, want %d: %v", len(entries), want, err)
					}
				}
				testrig.PublishNumbers(t, bus, "t", jobs, 0)
				testrig.Elapse(20 * time.Second)
				wantHistories(jobs)
				fixed.Store(true)
				for len(j.All()) < jobs {
					testrig.Elapse(100 * time.Millisecond)
				}
				if killed {
					kill()
				} else {
					testrig.MustDo(t, bus.Stop(t.Context()))
				}
				time.Sleep(day + 2*time.Hour)
				for range 4 {
					next := r.Again(t, cap.Options{}, subscribe.To("t", j.Handler)).Started(t)
					testrig.Elapse(100 * time.Second)
					testrig.MustDo(t, next.Stop(t.Context()))
				}
				wantHistories(0)
			})
		})
	}
}

func TestHistoryLastsAsLongAsItsFailedMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sub := subscribe.To("t", refusingBad(testrig.NewJournal()))
		r := testrig.Running(t, cap.Options{}, sub)
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "bad"))
		testrig.Elapse(time.Minute)
		testrig.MustDo(t, r.Stop(t.Context()))
		time.Sleep(30 * 365 * 24 * time.Hour)
		r.Again(t, cap.Options{}, sub).Started(t)
		testrig.Elapse(time.Hour)
		if attempts, err := metadata.ReadAttempts(t.Context(), r.Store, r.Row(t, storage.Inbox).ID); err != nil || len(attempts) != 1 {
			t.Errorf("the history is %+v, %v", attempts, err)
		}
	})
}

func TestShortLivedInstancesContinueTheSweepOfHistories(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const failed = 250
		sub := subscribe.To("t", refusingBad(testrig.NewJournal()))
		r := testrig.Running(t, cap.Options{}, sub)
		for range failed {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "bad"))
		}
		testrig.Elapse(30 * time.Second)
		testrig.MustDo(t, r.Stop(t.Context()))
		orphan := storage.Entry{Kind: metadata.Attempts, Name: storage.ID{}.String(), Value: []byte("[]")} // the last to be examined
		testrig.MustDo(t, r.Store.PutEntry(t.Context(), orphan, 0))
		for range 3 {
			next := r.Again(t, cap.Options{}, sub).Started(t)
			testrig.Elapse(62 * time.Second)
			testrig.MustDo(t, next.Stop(t.Context()))
		}
		if entries, err := r.Store.Entries(t.Context(), storage.EntryQuery{Kind: metadata.Attempts, Limit: 2 * failed}); err != nil || len(entries) != failed {
			t.Errorf("%d histories for %d messages: %v", len(entries), failed, err)
		}
	})
}
