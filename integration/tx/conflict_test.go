package tx

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// Two handlers both see that the last seat is free before either books it.
func TestSerializableHandlersBookTheLastSeatOnce(t *testing.T) {
	t.Parallel()
	for _, db := range []string{"postgres", "mariadb"} {
		t.Run(db+"/default", func(t *testing.T) {
			t.Parallel()
			bookLastSeat(t, isolated(t, db)("SERIALIZABLE"), sql.LevelDefault, 1)
		})
		t.Run(db+"/chosen", func(t *testing.T) {
			t.Parallel()
			testenv.Full(t)
			bookLastSeat(t, isolated(t, db)(""), sql.LevelSerializable, 1)
			bookLastSeat(t, isolated(t, db)("SERIALIZABLE"), sql.LevelReadCommitted, 2)
		})
	}
}

func bookLastSeat(t *testing.T, store *gormstore.Store, level sql.IsolationLevel, want int) {
	t.Helper()
	harness.Must(t, store.DB().Exec("CREATE TABLE bookings (guest varchar(40))").Error)
	var runs atomic.Int32
	var looked sync.WaitGroup
	looked.Add(2)
	book := gormstore.Handle(func(_ context.Context, tx *gorm.DB, guest string) error {
		var taken int
		err := tx.Raw("SELECT count(*) FROM bookings").Scan(&taken).Error
		if runs.Add(1) <= 2 {
			looked.Done()
			looked.Wait()
		}
		if err != nil || taken > 0 {
			return err
		}
		return tx.Exec("INSERT INTO bookings VALUES (?)", guest).Error
	})
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
		harness.WithSubscriptions(harness.Subscribe("seat.wanted", book, subscribe.Isolation(level), subscribe.FailedRetryCount(1))))
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "seat.wanted", Msg: "a"}, cap.Outgoing{Topic: "seat.wanted", Msg: "b"}))
	waitHandled(t, store, 2)
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM bookings"); n != want {
		t.Errorf("%d bookings at the level %s, want %d", n, level, want)
	}
}

// MariaDB would commit each statement after the deadlock by itself, and the retry would repeat it.
func TestIgnoredDeadlockCommitsNothing(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, lock := range map[string]func(tx *gorm.DB){
		"exec": func(tx *gorm.DB) { tx.Exec("UPDATE hot SET n = n + ?", 1) },
		"rows": func(tx *gorm.DB) { tx.Raw("SELECT n FROM hot WHERE n >= ? FOR UPDATE", 0).Scan(new([]int)) },
	} {
		for _, interpolate := range []string{"true", "false"} {
			t.Run(name+"/"+interpolate, func(t *testing.T) {
				t.Parallel()
				store := harness.OpenStore(t, "mariadb", harness.NewDSN(t, "mariadb")+"&interpolateParams="+interpolate, 6)
				harness.Must(t, store.DB().Exec("CREATE TABLE hot AS SELECT 0 AS n").Error)
				harness.Must(t, store.DB().Exec("CREATE TABLE payments (id varchar(40))").Error)
				var runs atomic.Int32
				var looked sync.WaitGroup
				looked.Add(2)
				pay := gormstore.Handle(func(_ context.Context, tx *gorm.DB, id string) error {
					tx.Raw("SELECT n FROM hot").Scan(new(int))
					if runs.Add(1) <= 2 {
						looked.Done()
						looked.Wait()
					}
					lock(tx)
					tx.Exec("INSERT INTO payments VALUES (?)", id)
					return nil
				})
				bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
					harness.WithSubscriptions(harness.Subscribe("pay", pay, subscribe.Isolation(sql.LevelSerializable))))
				harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "pay", Msg: "a"}, cap.Outgoing{Topic: "pay", Msg: "b"}))
				testwait.Eventually(t, "both have succeeded", func() bool {
					return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE status = 2") == 2
				})
				harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT id FROM payments"), []string{"a", "b"})
			})
		}
	}
}
