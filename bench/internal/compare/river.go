package compare

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

// outboxTopic is the one of the forwarder.
const outboxTopic = "outbox"

// riverTables makes the tables of River.
func riverTables[TX any](ctx context.Context, d riverdriver.Driver[TX]) error {
	m, err := rivermigrate.New(d, &rivermigrate.Config{Logger: quiet()})
	if err != nil {
		return err
	}
	_, err = m.Migrate(ctx, rivermigrate.DirectionUp, nil)
	return err
}

// riverConfig is with its defaults (100 workers, for there is none), or tuned.
func riverConfig(w *river.Workers, tuned bool) *river.Config {
	c := &river.Config{Logger: quiet(), Workers: w, Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 100}}}
	if tuned {
		c.FetchCooldown = time.Millisecond
		c.FetchPollInterval = poll
		c.Queues[river.QueueDefault] = river.QueueConfig{MaxWorkers: 1000}
	}
	return c
}

// riverRelay: a job publishes its message, and waits for the confirmation.
func riverRelay(intoSink, tuned bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		send := func(context.Context, []byte) error { return nil }
		if !intoSink {
			if err := s.declare(s.groupQueue(), s.name); err != nil {
				return nil, err
			}
			if send, err = s.sender(); err != nil {
				return nil, err
			}
		}
		r, err := s.river(ctx, dsn, tuned, func(ctx context.Context, j *river.Job[job]) error { return send(ctx, j.Args.Body) })
		if err != nil {
			return nil, err
		}
		if err := r.fill(ctx, s); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error { return r.drain(ctx, s) })
			if err == nil && !intoSink {
				err = inQueue(s, s.groupQueue())
			}
			return m, err
		}, nil
	}
}

// sender publishes on one channel, for all workers, and waits for the
// confirmation of its message.
func (s *site) sender() (func(context.Context, []byte) error, error) {
	_, ch, err := s.channel()
	if err != nil {
		return nil, err
	}
	if err := ch.Confirm(false); err != nil {
		return nil, err
	}
	return func(ctx context.Context, body []byte) error {
		d, err := ch.PublishWithDeferredConfirm(s.name, topic, true, false,
			amqp091.Publishing{MessageId: messageID(), DeliveryMode: amqp091.Persistent, Body: body})
		if err != nil {
			return err
		}
		if ok, err := d.WaitContext(ctx); err != nil || !ok {
			return errors.Join(err, errors.New("not confirmed"))
		}
		return nil
	}, nil
}

// riverSide is a client whose jobs are counted.
type riverSide struct {
	client *river.Client[pgx.Tx]
	worked atomic.Int64
	asked  *pgx.Conn
}

func (s *site) river(ctx context.Context, dsn string, tuned bool, work func(context.Context, *river.Job[job]) error) (*riverSide, error) {
	pool, err := s.pgxPool(ctx, dsn, 20, nil)
	if err != nil {
		return nil, err
	}
	return s.riverOn(ctx, pool, dsn, tuned, work)
}

func (s *site) riverOn(ctx context.Context, pool *pgxpool.Pool, dsn string, tuned bool, work func(context.Context, *river.Job[job]) error) (_ *riverSide, err error) {
	d := riverpgxv5.New(pool)
	if err := riverTables(ctx, d); err != nil {
		return nil, err
	}
	r := new(riverSide)
	if r.asked, err = pgx.Connect(ctx, dsn); err != nil {
		return nil, err
	}
	s.later(r.asked.Close)
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, j *river.Job[job]) error {
		defer r.worked.Add(1)
		return work(ctx, j)
	}))
	r.client, err = river.NewClient(d, riverConfig(workers, tuned))
	return r, err
}

// fill leaves the backlog.
func (r *riverSide) fill(ctx context.Context, s *site) error {
	for left := s.messages; left > 0; left -= 1000 {
		jobs := make([]river.InsertManyParams, min(left, 1000))
		for i := range jobs {
			jobs[i] = river.InsertManyParams{Args: job{s.body()}}
		}
		if _, err := r.client.InsertManyFast(ctx, jobs); err != nil {
			return err
		}
	}
	return s.settle(ctx)
}

func (r *riverSide) start(ctx context.Context, s *site) error {
	if err := r.client.Start(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	s.later(r.client.Stop)
	return nil
}

// drain works until all jobs are completed in the table.
func (r *riverSide) drain(ctx context.Context, s *site) error {
	if err := r.start(ctx, s); err != nil {
		return err
	}
	return until(ctx, func() (bool, error) {
		if r.worked.Load() < int64(s.messages) {
			return false, nil
		}
		var left bool
		err := r.asked.QueryRow(ctx, `SELECT EXISTS (SELECT 1 FROM river_job WHERE state <> 'completed')`).Scan(&left)
		return !left, err
	})
}
