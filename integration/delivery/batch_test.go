package delivery

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

func TestBatchesAndRunsKeepTheOrderDuringARollout(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		const keys, total = 3, 180
		var failed sync.Map
		step := func(_ context.Context, tx *gorm.DB, n int) error {
			res := tx.Exec("UPDATE counters SET n = n + ? WHERE id = ? AND n = ?", keys, n%keys, n)
			if _, again := failed.LoadOrStore(n, true); n%37 == 0 && !again {
				return harness.ErrRollback
			}
			if res.Error == nil && res.RowsAffected != 1 {
				t.Errorf("%d is out of order, or was committed before", n)
			}
			return res.Error
		}
		steps := func(ctx context.Context, tx *gorm.DB, ns []int) error {
			for _, n := range ns {
				if err := step(ctx, tx, n); err != nil {
					return err
				}
			}
			return nil
		}
		old := open(harness.WithSubscriptions(harness.Subscribe("step", gormstore.Handle(step), subscribe.Ordered())))
		db := old.Store.DB()
		harness.Must(t, db.Exec("CREATE TABLE counters (id integer PRIMARY KEY, n integer)").Error)
		harness.Must(t, db.Exec("INSERT INTO counters VALUES (0, 0), (1, 1), (2, 2)").Error)
		upgraded := func() *cap.Bus {
			s := subscribe.ToBatch("step", gormstore.Handle(steps), subscribe.Group("g"), subscribe.Ordered(), subscribe.Batch(16, time.Millisecond))
			return open(harness.WithSubscriptions(s), func(o *cap.Options) { o.KeyRun = 8 }).Bus
		}
		buses := []*cap.Bus{old.Bus, upgraded(), upgraded()}
		for i, bus := range buses {
			var out []cap.Outgoing
			for n := i * total / 3; n < (i+1)*total/3; n++ {
				out = append(out, cap.Outgoing{Topic: "step", Msg: n, Opts: []cap.PublishOption{cap.WithKey(strconv.Itoa(n % keys))}})
			}
			harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, out...))
		}
		for i, bus := range buses {
			testwait.Eventually(t, fmt.Sprint("part ", i, " is handled"), func() bool {
				return harness.Int(t, db, "SELECT count(*) FROM cap_received WHERE status = 2") >= []int{10, total / 2, total}[i]
			})
			harness.Stop(t, bus)
		}
		if n := harness.Int(t, db, "SELECT min(n) FROM counters"); n != total {
			t.Errorf("the counters end at %d, want %d", n, total)
		}
	})
}

func TestGlobalConcurrencyHoldsOnEachDatabase(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		var j harness.Journal
		permits := make(chan struct{}, 2)
		limited := harness.WithSubscriptions(harness.Subscribe("call", func(ctx context.Context, id string) error {
			select {
			case permits <- struct{}{}:
				time.Sleep(10 * time.Millisecond)
				<-permits
			default:
				t.Error("the limit is exceeded")
			}
			return j.Handle(ctx, id)
		}, subscribe.GlobalConcurrency(2), subscribe.RateLimit(20, 100*time.Millisecond)))
		a, b := open(limited), open(limited)
		ids := append(harness.PublishRange(t, a.Bus, "call", 0, 20), harness.PublishRange(t, b.Bus, "call", 20, 40)...)
		testwait.Eventually(t, "all are handled", func() bool { return j.Len() >= len(ids) })
		j.Exactly(t, ids)
	})
}
