package compare

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver"
	"github.com/riverqueue/river/riverdriver/riverdatabasesql"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
)

// riverWork is what a worker of River does on a pgx pool.
type riverWork func(ctx context.Context, pool *pgxpool.Pool, j *river.Job[receiptJob]) error

// completeInTx commits the receipt together with the job's completion, as gocap does.
func completeInTx(ctx context.Context, pool *pgxpool.Pool, j *river.Job[receiptJob]) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, insertReceipt, j.Args.Number); err != nil {
			return err
		}
		_, err := river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, j)
		return err
	})
}

// completeAfterwards leaves the completion to River, which writes it in batches. A crash can then repeat the receipt.
func completeAfterwards(ctx context.Context, pool *pgxpool.Pool, j *river.Job[receiptJob]) error {
	_, err := pool.Exec(ctx, insertReceipt, j.Args.Number)
	return err
}

func riverJobsOnPgx(work riverWork) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		check, err := s.jobSchema(ctx)
		if err != nil {
			return nil, err
		}
		pool, err := s.pgxPool(ctx, s.dsn, jobConns, nil)
		if err != nil {
			return nil, err
		}
		client, worked, err := startRiverJobs(ctx, s, check, riverpgxv5.New(pool), func(ctx context.Context, j *river.Job[receiptJob]) error {
			return work(ctx, pool, j)
		})
		if err != nil {
			return nil, err
		}
		next := s.jobSource()
		enqueue := inPgx(func(ctx context.Context, tx pgx.Tx) error {
			_, err := client.InsertTx(ctx, tx, next(), nil)
			return err
		})
		return s.runJobs(check, enqueue.business(pool), worked), nil
	}
}

func riverJobsOnSQL(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	check, err := s.jobSchema(ctx)
	if err != nil {
		return nil, err
	}
	pool, err := s.sqlPool(s.dsn, jobConns)
	if err != nil {
		return nil, err
	}
	client, worked, err := startRiverJobs(ctx, s, check, riverdatabasesql.New(pool), func(ctx context.Context, j *river.Job[receiptJob]) error {
		tx, err := pool.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if _, err := tx.ExecContext(ctx, insertReceipt, j.Args.Number); err != nil {
			return err
		}
		if _, err := river.JobCompleteTx[*riverdatabasesql.Driver](ctx, tx, j); err != nil {
			return err
		}
		return tx.Commit()
	})
	if err != nil {
		return nil, err
	}
	next := s.jobSource()
	enqueue := inSQL(func(ctx context.Context, tx *sql.Tx) error {
		_, err := client.InsertTx(ctx, tx, next(), nil)
		return err
	})
	return s.runJobs(check, enqueue.business(pool, postgresEngine().insertOrder), worked), nil
}

// startRiverJobs starts a client. The tally counts the workers' calls. When the site closes, all jobs must be completed.
func startRiverJobs[TX any](ctx context.Context, s *site, check *pgx.Conn, driver riverdriver.Driver[TX],
	work func(context.Context, *river.Job[receiptJob]) error,
) (*river.Client[TX], *tally, error) {
	if err := riverTables(ctx, driver); err != nil {
		return nil, nil, err
	}
	worked := newTally(s.messages)
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, j *river.Job[receiptJob]) error {
		defer worked.add(1)
		return work(ctx, j)
	}))
	config := riverConfig(workers, true)
	// The cooldown also limits how often an insert notifies, so a short one costs more CPU for each job.
	// With 1,000 workers, the default allows 10,000 jobs a second.
	config.FetchCooldown = river.FetchCooldownDefault
	config.FetchPollInterval = river.FetchCooldownDefault
	client, err := river.NewClient(driver, config)
	if err != nil {
		return nil, nil, err
	}
	if err := client.Start(context.WithoutCancel(ctx)); err != nil {
		return nil, nil, err
	}
	s.later(client.Stop)
	s.later(func(ctx context.Context) error {
		return until(ctx, func() (bool, error) {
			var completed int
			err := check.QueryRow(ctx, `SELECT count(*) FROM river_job WHERE state = 'completed'`).Scan(&completed)
			return completed == s.messages, err
		})
	})
	return client, worked, nil
}
