package slow

import (
	"context"
	"database/sql"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// A poll from the start of the key reads a buffer for each finished message. There are a few such polls in a second,
// so the test allows for the time that it has taken.
func TestOldSnapshotBarelySlowsASequence(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartPostgres(t, "fsync=off", "shared_preload_libraries=pg_stat_statements")
	store := openPostgres(t, server.DSN)
	db := store.DB()
	harness.Must(t, db.Exec("CREATE EXTENSION pg_stat_statements").Error)
	handled := make(chan struct{}, 1)
	broker := memqueue.New(memqueue.Config{})
	bus := harness.StartBus(t, store, broker, harness.WithSubscriptions(harness.Subscribe("entry", func(context.Context, string) error {
		handled <- struct{}{}
		return nil
	}, subscribe.Sequential("ledger"))), func(o *cap.Options) { o.PollInterval = 0 })
	backup := db.Begin(&sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	defer backup.Rollback()
	harness.Must(t, backup.Exec("SELECT 1 FROM cap_received").Error)

	// Messages arrive one by one, so that each needs a poll.
	const perPart, parts, fullPollsPerSecond = 1000, 6, 10
	var buffers [parts]int
	for part := range parts {
		harness.Must(t, db.Exec("SELECT pg_stat_statements_reset()").Error)
		begun := time.Now()
		for i := range perPart {
			broker.Inject(harness.Message("entry", strconv.Itoa(i)))
			testwait.Receive(t, "the message is handled", handled)
		}
		buffers[part] = harness.Int(t, db, "SELECT sum(shared_blks_hit + shared_blks_read)::bigint FROM pg_stat_statements") / perPart
		fullPolls := fullPollsPerSecond * (1 + int(time.Since(begun).Seconds()))
		if limit := 200 + fullPolls*(part+1); buffers[part] > limit {
			t.Errorf("after %d messages, each costs %d buffers; want at most %d", part*perPart, buffers[part], limit)
		}
	}
	t.Logf("buffers for each message: %v", buffers)

	harness.WantNote(t, bus, "the database slows the bus [risk=an old snapshot")
	harness.Must(t, backup.Rollback().Error)
	testwait.Eventually(t, "the note is gone", func() bool { return !harness.Mentions(bus.Health(t.Context()).Notes, "snapshot") })
}
