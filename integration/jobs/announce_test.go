package jobs

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

type openStore func(t *testing.T, dsn string) *gormstore.Store

// eachAnnouncingStore runs a test on the stores that wake workers.
func eachAnnouncingStore(t *testing.T, test func(t *testing.T, open openStore)) {
	t.Helper()
	for name, open := range map[string]openStore{"postgres.Open": openPostgres, "pgxstore": openPgx} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, open)
		})
	}
}

func openPostgres(t *testing.T, dsn string) *gormstore.Store {
	t.Helper()
	return harness.OpenStore(t, "postgres", dsn, 6)
}

func openPgx(t *testing.T, dsn string) *gormstore.Store {
	t.Helper()
	return openPgxWith(t, dsn, nil)
}

// awaitListener returns once a worker has heard of a job. A job that it finds as it begins to listen proves nothing.
func awaitListener(t *testing.T, api *cap.Bus, j *harness.Journal) {
	t.Helper()
	for range 3 {
		before := j.Len()
		testwait.Eventually(t, "a job is published", func() bool { return api.Publish(t.Context(), cap.NoTx, "job", "probe") == nil })
		j.Wait(t, before+1)
	}
}

func TestWorkerHearsOfACommitInAnotherProcess(t *testing.T) {
	t.Parallel()
	eachAnnouncingStore(t, func(t *testing.T, open openStore) {
		t.Helper()
		dsn := harness.NewDSN(t, "postgres")
		j := new(harness.Journal)
		startProcess(t, open(t, dsn), harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)
		store := open(t, dsn)
		for _, api := range []*cap.Bus{harness.NewBus(t, store, nil), startProcess(t, store, withoutPolls)} {
			awaitListener(t, api, j)
			for _, options := range [][]cap.PublishOption{nil, {cap.WithKey("k")}} {
				before := j.Len()
				harness.Must(t, api.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error { return api.Publish(ctx, tx, "job", "x", options...) }))
				j.Wait(t, before+1)
			}
		}
	})
}

func TestWorkerHearsOfTheApplicationsOwnCommit(t *testing.T) {
	t.Parallel()
	dsn := harness.NewDSN(t, "postgres")
	j := new(harness.Journal)
	startProcess(t, openPgx(t, dsn), harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)
	store := openPostgres(t, dsn)
	api := startProcess(t, store, withoutPolls)
	awaitListener(t, api, j)
	before := j.Len()
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		return errors.Join(api.Publish(t.Context(), tx, "job", "x"), tx.Exec("SELECT pg_sleep(0.2)").Error)
	}))
	j.Wait(t, before+1)
}

func TestOtherStoresDoNotAnnounce(t *testing.T) {
	t.Parallel()
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		own := gormstore.New(store.DB(), gormstore.Config{})
		t.Cleanup(func() { harness.Must(t, own.Close()) })
		for _, err := range []error{own.Announce(t.Context(), "v1"), own.Listen(t.Context(), "v1", func() {})} {
			if !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("got %v", err)
			}
		}
	})
}

func TestOnlyTheAPIAnnouncesThroughPgBouncer(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachAnnouncingStore(t, func(t *testing.T, open openStore) {
		t.Helper()
		server := testenv.StartPostgres(t)
		pooled := harness.WithSetting(t, testenv.StartPgBouncer(t, server.DSN).DSN, "default_query_exec_mode", "exec")
		j := new(harness.Journal)
		handler := harness.WithSubscriptions(harness.Subscribe("job", j.Handle))

		direct := startProcess(t, open(t, server.DSN), handler, withoutPolls)
		api := startProcess(t, open(t, pooled), withoutPolls)
		awaitListener(t, api, j)
		harness.Stop(t, direct)

		store := open(t, pooled)
		startProcess(t, store, handler)
		want := append(j.Entries(), publishMixed(t, api, "job", 0, 20)...)
		j.WaitExactly(t, store.DB(), want)
		ctx, listening := context.WithCancel(t.Context())
		defer listening()
		if err := store.Listen(ctx, "v1", listening); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Listen returned %v", err)
		}
	})
}

// Pgpool-II without a standby is not detected as a pooler. It keeps a client's session, and passes notifications on.
func TestWorkerHearsOfJobsThroughPgpool(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachAnnouncingStore(t, func(t *testing.T, open openStore) {
		t.Helper()
		server := testenv.StartPostgres(t)
		pooled := harness.WithSetting(t, testenv.StartPgpool(t, server.DSN).DSN, "connect_timeout", "60")
		j := new(harness.Journal)
		store := open(t, pooled)
		startProcess(t, store, harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)
		api := startProcess(t, open(t, pooled), withoutPolls)
		awaitListener(t, api, j)
		want := append(j.Entries(), publishMixed(t, api, "job", 0, 100)...)
		j.WaitExactly(t, store.DB(), want)
	})
}

func TestWorkerListensAgainAfterAFailover(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachAnnouncingStore(t, func(t *testing.T, open openStore) {
		t.Helper()
		servers := harness.StartReplicated(t)
		j := new(harness.Journal)
		store := open(t, servers.DSN)
		startProcess(t, store, harness.WithSubscriptions(harness.Subscribe("job", j.Handle)), withoutPolls)
		api := startProcess(t, open(t, servers.DSN), withoutPolls)
		awaitListener(t, api, j)
		harness.WaitIdle(t, store.DB())
		servers.FailOver(t)
		// An announcement on a connection to the old primary is lost, so only a later job need start without a poll.
		before := j.Len()
		testwait.Eventually(t, "a job starts", func() bool {
			_ = api.Publish(t.Context(), cap.NoTx, "job", "probe") // it fails until the standby is promoted
			return j.Len() > before
		})
		harness.WaitIdle(t, store.DB())
		j.WaitFor(t, publishMixed(t, api, "job", 0, 10))
	})
}

func TestTimedJobStartsSoonAfterItsCommit(t *testing.T) { //nolint:paralleltest // it measures time
	testenv.Timed(t)
	dsn := harness.NewDSN(t, "postgres")
	started := make(chan time.Time)
	defaults := func(o *cap.Options) {
		o.PollInterval = 0
		o.FallbackWindow = 0
	}
	startProcess(t, openPostgres(t, dsn), harness.WithSubscriptions(harness.Subscribe("job", func(context.Context, int) error {
		started <- time.Now()
		return nil
	})), defaults)
	api := startProcess(t, openPostgres(t, dsn), defaults)
	var waits []time.Duration
	for n := range 41 {
		time.Sleep(53 * time.Millisecond)
		harness.Must(t, api.Publish(t.Context(), cap.NoTx, "job", n))
		committed := time.Now()
		waits = append(waits, (<-started).Sub(committed))
	}
	slices.Sort(waits)
	t.Logf("the jobs started after %v", waits)
	testenv.WantWithin(t, "the median start", waits[len(waits)/2], 10*time.Millisecond)
}
