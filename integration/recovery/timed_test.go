package recovery

import (
	"context"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/memqueue"
)

// takeoverLimit is the documented time until another instance has the rows of one that
// crashed: the lease and two seconds.
const takeoverLimit = harness.ShortLease + 2*time.Second

//nolint:paralleltest // timed tests run alone
func TestTimedTakeoverAfterKill(t *testing.T) {
	testenv.Timed(t)
	for _, kind := range harness.Kinds() {
		t.Run(kind, func(t *testing.T) {
			testenv.WantWithin(t, "handling after the kill", killHalfway(t, kind), 2*takeoverLimit)
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedLockHandover(t *testing.T) {
	testenv.Timed(t)
	for _, kind := range harness.Kinds() {
		t.Run(kind, func(t *testing.T) {
			var j harness.Journal
			store, q := harness.NewStore(t, kind), memqueue.New(memqueue.Config{})
			start := func() *cap.Bus {
				return harness.StartBus(t, store, q, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), locking, harness.WithShortLease)
			}
			holder := start()
			j.WaitFor(t, leftBehind(t, store, 0, 10))
			start()
			harness.Must(t, holder.Stop(context.WithoutCancel(t.Context())))
			since := time.Now()
			j.WaitFor(t, leftBehind(t, store, 10, 20))
			testenv.WantWithin(t, "the handover", time.Since(since), takeoverLimit)
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedResumeAfterDatabaseRestart(t *testing.T) {
	testenv.Timed(t)
	for name, start := range map[string]func(*testing.T) (*testenv.Server, *gormstore.Store){
		"postgres": privatePostgres, "mariadb": privateMariaDB,
	} {
		t.Run(name, func(t *testing.T) {
			server, store := start(t)
			testenv.WantWithin(t, "resuming", restarted(t, server, store, server.Kill), 10*time.Second)
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedSwarm(t *testing.T) {
	testenv.Timed(t)
	for _, db := range swarmDBs() {
		t.Run(db.name, func(t *testing.T) {
			// An order may need a takeover of its outbox row and one of its inbox row, and
			// each of them may meet further kills.
			testenv.WantWithin(t, "the slowest order", runSwarm(t, db), 6*(swarmWindow+2*time.Second))
		})
	}
}

//nolint:paralleltest // timed tests run alone
func TestTimedStopWhileTheBrokerIsMute(t *testing.T) {
	testenv.Timed(t)
	testenv.WantWithin(t, "Stop", stopWhileMute(t), 2*muteStopTimeout) // a confirm is awaited for 30 s
}
