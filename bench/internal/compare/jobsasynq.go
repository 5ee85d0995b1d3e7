package compare

import (
	"context"
	"encoding/json"

	"github.com/hibiken/asynq"
	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

const (
	asynqQueue   = "default"
	asynqWorkers = 50
)

// asynqJobs keeps its jobs in a Redis of its own, which writes nothing to the disk. Neither end is transactional:
// a job is enqueued after its order's commit, and completed after its receipt's.
func asynqJobs(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	check, err := s.jobSchema(ctx)
	if err != nil {
		return nil, err
	}
	pool, err := s.pgxPool(ctx, s.dsn, jobConns, nil)
	if err != nil {
		return nil, err
	}
	redis, err := s.volatileRedis(ctx)
	if err != nil {
		return nil, err
	}
	worked := newTally(s.messages)
	// By default, asynq sleeps for about a second whenever its queue is empty.
	server := asynq.NewServer(redis, asynq.Config{Concurrency: asynqWorkers, TaskCheckInterval: poll, LogLevel: asynq.ErrorLevel})
	err = server.Start(asynq.HandlerFunc(func(ctx context.Context, task *asynq.Task) error {
		defer worked.add(1)
		var j receiptJob
		if err := json.Unmarshal(task.Payload(), &j); err != nil {
			return err
		}
		_, err := pool.Exec(ctx, insertReceipt, j.Number)
		return err
	}))
	if err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { server.Shutdown(); return nil })
	client := asynq.NewClient(redis)
	s.closeLater(client)
	inspector := asynq.NewInspector(redis)
	s.closeLater(inspector)

	next := s.jobSource()
	placeOrder := inPgx(func(context.Context, pgx.Tx) error { return nil }).business(pool)
	publish := func(ctx context.Context) error {
		if err := placeOrder(ctx); err != nil {
			return err
		}
		payload, err := json.Marshal(next())
		if err != nil {
			return err
		}
		_, err = client.EnqueueContext(ctx, asynq.NewTask(topic, payload))
		return err
	}
	s.later(func(ctx context.Context) error { // all jobs must be completed
		return until(ctx, func() (bool, error) {
			queue, err := inspector.GetQueueInfo(asynqQueue)
			return err == nil && queue.Size == 0, err
		})
	})
	return s.runJobs(check, publish, worked), nil
}

// volatileRedis starts a server for the site, because the one of with-servers.sh waits for the disk.
func (s *site) volatileRedis(ctx context.Context) (asynq.RedisConnOpt, error) {
	dir, err := s.folder()
	if err != nil {
		return nil, err
	}
	server, err := testenv.RunRedis(ctx, dir)
	if err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { return server.Remove() })
	return asynq.RedisClientOpt{Addr: server.Addr}, nil
}
