package compare

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

const (
	costWorkers   = 8
	costBodyBytes = 1024
)

// cost measures the WAL and the disk space of a burst, from publishing to one row per handler.
func cost(o options) []scenario {
	n := 15_000
	return onRabbit(o, "database cost", 1,
		variant{"by hand", n, costByHand},
		variant{"gocap", n, ourCost(func(*cap.Options) {})},
		variant{"sent rows deleted", n, ourCost(func(o *cap.Options) { o.SucceedMessageExpiredAfter = -1 })},
		variant{"also KeepOnlyIDsFor", n, ourCost(func(o *cap.Options) {
			o.SucceedMessageExpiredAfter = -1
			o.KeepOnlyIDsFor = 7 * 24 * time.Hour
		})},
	)
}

// incompressible returns a JSON string of costBodyBytes.
func incompressible() json.RawMessage {
	body := []byte{'"'}
	for len(body) < costBodyBytes {
		body = append(body, rand.Text()...)
	}
	return append(body[:costBodyBytes-1], '"')
}

func ourCost(adjust func(*cap.Options)) setup {
	return workload(func(ctx context.Context, s *service) (measure, error) {
		t := newTally(2 * s.messages) // each is sent and handled
		s.adjust = func(o *cap.Options) {
			adjust(o)
			*o = settledCounts(*o, t)
		}
		sub := subscribe.To(topic, gormstore.SQLHandle(insertOrder), subscribe.Concurrency(costWorkers))
		if err := errors.Join(s.tables.DB().WithContext(ctx).Exec(postgresEngine().orders).Error, s.addInstances(ctx, 1, sub)); err != nil {
			return measure{}, err
		}
		return s.metered(ctx, func() error {
			for left := s.messages; left > 0; left -= batch {
				msgs := make([]cap.Outgoing, min(batch, left))
				for i := range msgs {
					msgs[i] = cap.Outgoing{Topic: topic, Msg: incompressible()}
				}
				if err := s.bus.PublishMany(ctx, cap.NoTx, msgs...); err != nil {
					return err
				}
			}
			return t.wait(ctx)
		})
	})
}

// metered adds to the rate of run the WAL of the whole server, and the size of the site's tables after VACUUM FULL.
func (s *site) metered(ctx context.Context, run func() error) (m measure, err error) {
	const position = `SELECT (pg_current_wal_insert_lsn() - '0/0')::float8`
	c, err := pgx.Connect(ctx, s.dsn)
	if err != nil {
		return m, err
	}
	s.later(c.Close)
	var before, after, kept float64
	if err := errors.Join(s.settle(ctx), c.QueryRow(ctx, position).Scan(&before)); err != nil {
		return m, err
	}
	if m, err = timed(s.messages, run); err != nil {
		return m, err
	}
	var tables string
	err = c.QueryRow(ctx, position+`, string_agg(tablename, ', ') FROM pg_tables WHERE schemaname = $1`, s.name).Scan(&after, &tables)
	if err != nil {
		return m, err
	}
	_, err = c.Exec(ctx, `VACUUM FULL `+tables)
	const size = `SELECT sum(pg_total_relation_size(quote_ident(tablename)))::float8 FROM pg_tables WHERE schemaname = $1`
	err = errors.Join(err, c.QueryRow(ctx, size, s.name).Scan(&kept))
	m.figures = map[string]float64{"B of WAL": (after - before) / float64(s.messages), "B kept": kept / float64(s.messages)}
	return m, err
}

// costByHand deletes outbox rows once they are confirmed, and writes each handled id with its effect.
func costByHand(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
	dsn, err := s.postgres(ctx)
	if err != nil {
		return nil, err
	}
	pool, err := s.pgxPool(ctx, dsn, costWorkers+2, nil)
	if err != nil {
		return nil, err
	}
	_, err = pool.Exec(ctx, `CREATE TABLE outbox (seq bigserial PRIMARY KEY, id uuid NOT NULL, topic text NOT NULL, body bytea NOT NULL);
		CREATE TABLE handled (id uuid PRIMARY KEY, at timestamptz NOT NULL DEFAULT now());`+postgresEngine().orders)
	if err = errors.Join(err, s.groupDeclared(ctx)); err != nil {
		return nil, err
	}
	to, err := s.confirming()
	if err != nil {
		return nil, err
	}
	in, err := s.dialQueue(2 * batch)
	return func(ctx context.Context) (measure, error) {
		return s.metered(ctx, func() error {
			g, ctx := errgroup.WithContext(ctx)
			g.Go(func() error { return sendByHand(ctx, pool, to, s.messages) })
			t := newTally(s.messages)
			for range costWorkers {
				g.Go(func() error { return handleByHand(ctx, pool, in.from, t) })
			}
			return g.Wait()
		})
	}, err
}

func sendByHand(ctx context.Context, pool *pgxpool.Pool, to *by, n int) error {
	for ; n > 0; n -= batch {
		ids, bodies := make([]string, min(batch, n)), make([][]byte, min(batch, n))
		for i := range ids {
			ids[i] = messageID()
			bodies[i] = incompressible()
		}
		rows, _ := pool.Query(ctx, `INSERT INTO outbox (id, topic, body) SELECT id, $1, body FROM unnest($2::uuid[], $3::bytea[]) AS m(id, body) RETURNING seq`,
			topic, ids, bodies)
		seqs, err := pgx.CollectRows(rows, pgx.RowTo[int64])
		if err != nil {
			return err
		}
		var f flight
		for i, id := range ids {
			d, err := to.ch.PublishWithDeferredConfirm(to.exchange, topic, true, false, amqp091.Publishing{MessageId: id, DeliveryMode: amqp091.Persistent, Body: bodies[i]})
			if err != nil {
				return err
			}
			f.confirms = append(f.confirms, d)
		}
		if err := f.confirmed(ctx); err != nil {
			return err
		}
		if _, err := pool.Exec(ctx, `DELETE FROM outbox WHERE seq = ANY($1)`, seqs); err != nil {
			return err
		}
	}
	return nil
}

func handleByHand(ctx context.Context, pool *pgxpool.Pool, from <-chan amqp091.Delivery, t *tally) error {
	for {
		select {
		case <-t.done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case d := <-from:
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				tag, err := tx.Exec(ctx, `INSERT INTO handled (id) VALUES ($1) ON CONFLICT DO NOTHING`, d.MessageId)
				if tag.RowsAffected() > 0 {
					_, err = tx.Exec(ctx, postgresEngine().order, "somebody", 42)
				}
				return err
			})
			if err != nil {
				return err
			}
			if err := d.Ack(false); err != nil {
				return err
			}
			t.add(1)
		}
	}
}
