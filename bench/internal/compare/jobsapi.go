package compare

import (
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// apiWorkers is the number of workers beside an API. Each has a pool and a queue of its own, as a process would.
const apiWorkers = 2

// apiSetup says how the API of a variant runs.
type apiSetup struct {
	started bool // on a memqueue without subscriptions; otherwise it has no transport
	silent  bool // it announces nothing, so the workers probe for its jobs
}

// jobsBesideAPI is the work of jobs with an API that only enqueues.
func jobsBesideAPI(options) []scenario {
	const n = 8000
	const transport = "in process"
	started := apiSetup{started: true}
	silent := apiSetup{silent: true}
	return []scenario{
		{stage: "API beside workers", storage: "postgres", transport: transport, workers: publishers, baseline: "river on pgx", variants: []variant{
			{"river on pgx", n, riverJobsBesideAPI},
			{"gocap", n, started.jobs},
			{"gocap, unannounced", n, silent.jobs},
		}},
	}
}

// unannounced hides the optional interfaces of a storage, and so its announcements. An API without a transport needs none of the others.
type unannounced struct{ storage.Storage }

// processStore opens the store of one process on the site's schema.
func (s *site) processStore(conns int) (*gormstore.Store, error) {
	store, err := postgres.Open(s.dsn, postgres.Config{MaxConns: conns, GORM: gormConfig()})
	if err == nil {
		s.closeLater(store)
	}
	return store, err
}

// open starts workers with the options that worker returns, and then the API.
func (a apiSetup) open(ctx context.Context, s *site, workers int, worker func(storage.Storage) cap.Options) (*cap.Bus, *sql.DB, error) {
	for range workers {
		store, err := s.processStore(jobConns / workers)
		if err != nil {
			return nil, nil, err
		}
		if _, err := s.start(ctx, worker(store)); err != nil {
			return nil, nil, err
		}
	}
	store, err := s.processStore(publishers + 2)
	if err != nil {
		return nil, nil, err
	}
	pool, err := store.DB().DB()
	if err != nil {
		return nil, nil, err
	}
	o := busOptions(store, nil)
	if a.silent {
		o.Storage = unannounced{store}
	}
	if !a.started {
		api, err := cap.New(o)
		return api, pool, errors.Join(err, store.Check(ctx))
	}
	o.Transport = memqueue.New(memqueue.Config{})
	api, err := s.start(ctx, o)
	return api, pool, err
}

func (a apiSetup) jobs(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	check, err := s.jobSchema(ctx)
	if err != nil {
		return nil, err
	}
	handler := gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, j receiptJob) error {
		_, err := tx.ExecContext(ctx, insertReceipt, j.Number)
		return err
	})
	done := newTally(2 * s.messages)
	api, pool, err := a.open(ctx, s, apiWorkers, func(store storage.Storage) cap.Options {
		return settledCounts(busOptions(store, memqueue.New(memqueue.Config{}), subscribe.To(topic, handler)), done)
	})
	if err != nil {
		return nil, err
	}
	s.expectSucceeded("published")
	s.expectSucceeded("received")
	next := s.jobSource()
	enqueue := inSQL(func(ctx context.Context, tx *sql.Tx) error { return api.Publish(ctx, tx, topic, next()) })
	return s.runJobs(check, enqueue.business(pool, postgresEngine().insertOrder), done), nil
}

// riverJobsBesideAPI has a client that only inserts, and workers that complete each job in its transaction.
func riverJobsBesideAPI(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	check, err := s.jobSchema(ctx)
	if err != nil {
		return nil, err
	}
	done := newTally(s.messages)
	for range apiWorkers {
		pool, err := s.pgxPool(ctx, s.dsn, jobConns/apiWorkers, nil)
		if err != nil {
			return nil, err
		}
		_, _, err = startRiverJobs(ctx, s, check, riverpgxv5.New(pool), func(ctx context.Context, j *river.Job[receiptJob]) error {
			defer done.add(1)
			return completeInTx(ctx, pool, j)
		})
		if err != nil {
			return nil, err
		}
	}
	pool, err := s.pgxPool(ctx, s.dsn, publishers+2, nil)
	if err != nil {
		return nil, err
	}
	api, err := river.NewClient(riverpgxv5.New(pool), quietRiver())
	if err != nil {
		return nil, err
	}
	next := s.jobSource()
	enqueue := inPgx(func(ctx context.Context, tx pgx.Tx) error {
		_, err := api.InsertTx(ctx, tx, next(), nil)
		return err
	})
	return s.runJobs(check, enqueue.business(pool), done), nil
}
