package tx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

func withTimers(o *cap.Options) { o.Timers = true }

func TestTimersInEveryKindOfTransaction(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		ctx, bus := t.Context(), harness.NewBus(t, s.store, nil, withTimers)
		harness.Must(t, bus.Migrate(ctx))
		for _, f := range s.flavours(t) {
			for _, step := range []struct {
				topic  string // empty to cancel
				commit bool
				want   string
			}{{"first", true, "first"}, {"second", false, "first"}, {"", false, "first"}, {"third", true, "third"}, {"", true, ""}} {
				h, err := f.begin(ctx)
				harness.Must(t, err)
				cancelled, end := true, h.rollback
				if step.topic == "" {
					cancelled, err = bus.CancelTimer(ctx, h.tx, "cart")
				} else {
					err = bus.Publish(ctx, h.tx, step.topic, 1, cap.WithTimer("cart"), cap.WithDelay(time.Hour))
				}
				if step.commit {
					end = h.commit
				}
				harness.Must(t, errors.Join(err, end(ctx)))
				got := append(harness.Strings(t, s.store.DB(), "SELECT name FROM cap_published"), "")
				if !cancelled || got[0] != step.want || len(got) > 2 {
					t.Fatalf("%s, after %+v: cancelled is %t, and the outbox has %q", f.name, step, cancelled, got)
				}
			}
		}
	})
}

func TestTimerInAnOlderSnapshotReplacesOrConflicts(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			store, ctx := harness.NewStore(t, kind), t.Context()
			bus, timer := harness.NewBus(t, store, nil, withTimers), []cap.PublishOption{cap.WithTimer("cart"), cap.WithDelay(time.Hour)}
			harness.Must(t, bus.Migrate(ctx))
			harness.Must(t, bus.Publish(ctx, cap.NoTx, "sent", 1, cap.WithTimer("fired")))
			harness.Must(t, store.DB().Exec("DELETE FROM cap_published").Error)
			tx := store.DB().Begin(&sql.TxOptions{Isolation: sql.LevelRepeatableRead})
			defer tx.Rollback()
			harness.Int(t, tx, "SELECT count(*) FROM cap_published")
			for _, name := range []string{"unknown", "fired"} {
				if cancelled, err := bus.CancelTimer(ctx, tx, name); cancelled || err != nil {
					t.Fatalf("cancel %s: %t, %v", name, cancelled, err)
				}
			}
			harness.Must(t, bus.Publish(ctx, cap.NoTx, "first", 1, timer...)) // the open transaction must not block it
			want := "second"
			if err := bus.Publish(ctx, tx, want, 1, timer...); errors.Is(err, storage.ErrConflict) {
				want = "first"
			} else {
				harness.Must(t, errors.Join(err, tx.Commit().Error))
			}
			harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT name FROM cap_published"), []string{want})
		})
	}
}

// A cleanup that waits for a name can deadlock with the application's transaction.
func TestCleanupOfNamesWaitsForNoTransaction(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"postgres", "mariadb"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			store, ctx := harness.NewStore(t, kind), t.Context()
			bus := harness.NewBus(t, store, nil, withTimers)
			harness.Must(t, bus.Migrate(ctx))
			cancelTimers := func(tx cap.Tx, n int) { // which leaves expired names
				for i := range n {
					_, err := bus.CancelTimer(ctx, tx, fmt.Sprint(i))
					harness.Must(t, err)
				}
			}
			for _, expired := range []int{1, 2, 5, 30} {
				cancelTimers(cap.NoTx, expired+1)
				tx := store.DB().Begin()
				cancelTimers(tx, 1)
				bounded, cancel := context.WithTimeout(ctx, 10*time.Second)
				n, err := store.PurgeSchedules(bounded, 100)
				cancel()
				harness.Must(t, errors.Join(err, tx.Commit().Error))
				if n != expired {
					t.Errorf("%d names were deleted, want %d", n, expired)
				}
			}
		})
	}
}
