package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"

	"github.com/capbus/gocap/internal/message/ids"
)

// linger is how long an unfinished batch waits for more.
const linger = 2 * time.Millisecond

// inbox is the raw side's: a queue, a connection that stores and one that marks.
type inbox struct {
	storer, marker *pgx.Conn
	from           <-chan amqp091.Delivery
	group          string
	linger         time.Duration
	perTx          int // messages in a worker's transaction
	transact       func(context.Context, *pgx.Conn, [][16]byte) error
}

func (s *site) dialInbox(ctx context.Context, dsn string, prefetch int) (*inbox, error) {
	in, err := s.dialQueue(prefetch)
	if err != nil {
		return nil, err
	}
	for _, c := range []**pgx.Conn{&in.storer, &in.marker} {
		if *c, err = pgx.Connect(ctx, dsn); err != nil {
			return nil, err
		}
		s.later((*c).Close)
	}
	return in, nil
}

// dialQueue returns an inbox without its connections to PostgreSQL.
func (s *site) dialQueue(prefetch int) (*inbox, error) {
	in := &inbox{group: s.groupQueue(), linger: linger, transact: inTransaction}
	_, ch, err := s.channel()
	if err != nil {
		return nil, err
	}
	if err := ch.Qos(prefetch, 0, false); err != nil {
		return nil, err
	}
	in.from, err = ch.Consume(s.groupQueue(), "", false, false, false, false, nil)
	return in, err
}

// rawConsume stores, acks and handles batch by batch, and marks beside the next
// insert. With workers, each perTx messages are handled and marked in a transaction.
func rawConsume(workers, perTx int) setup { return rawConsumeWith(workers, perTx, inTransaction) }

func rawConsumeWith(workers, perTx int, transact func(context.Context, *pgx.Conn, [][16]byte) error) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		_, dsn, err := s.consuming(ctx)
		if err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			return timed(s.messages, func() error {
				in, err := s.dialInbox(ctx, dsn, 2*batch)
				if err != nil {
					return err
				}
				in.perTx = perTx
				in.transact = transact
				return in.run(ctx, s, dsn, s.messages, workers, func([]byte) {})
			})
		}, nil
	}
}

// run takes n messages.
func (in *inbox) run(ctx context.Context, s *site, dsn string, n, workers int, handle func(body []byte)) error {
	marks, each := make(chan [][16]byte, 1), make(chan [][16]byte, batch/max(1, in.perTx))
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer close(marks)
		defer close(each)
		for left := n; left > 0; {
			list, err := in.gather(ctx, min(left, batch))
			if err != nil {
				return err
			}
			rows, err := in.insert(ctx, list)
			if err != nil {
				return err
			}
			if err := list[len(list)-1].Ack(true); err != nil {
				return err
			}
			left -= len(list)
			if workers > 0 {
				for part := range slices.Chunk(rows, max(1, in.perTx)) {
					if err := give(ctx, each, part); err != nil {
						return err
					}
				}
				continue
			}
			for _, d := range list {
				handle(d.Body)
			}
			if err := give(ctx, marks, rows); err != nil {
				return err
			}
		}
		return nil
	})
	g.Go(func() error {
		for list := range marks {
			if err := mark(ctx, in.marker, "received", list); err != nil {
				return err
			}
		}
		return nil
	})
	for range workers {
		c, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		s.later(c.Close)
		g.Go(func() error {
			for part := range each {
				if err := in.transact(ctx, c, part); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

func give[T any](ctx context.Context, to chan<- T, v T) error {
	select {
	case to <- v:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// insertOrders is the effect of a batch: as many rows as the parameter says.
const insertOrders = `INSERT INTO orders (customer, amount) SELECT 'somebody', 42 FROM generate_series(1, $1::int)`

// markOne records the success of a message.
const markOne = `UPDATE cap_received SET status = 2, due_at = NULL, owner = NULL, updated_at = clock_timestamp(),
	expires_at = clock_timestamp() + interval '1 day' WHERE id = $1 AND expires_at IS NULL`

// inTransaction is the handler that writes one row for each message, and the mark.
func inTransaction(ctx context.Context, c *pgx.Conn, rows [][16]byte) error {
	return pgx.BeginFunc(ctx, c, func(tx pgx.Tx) error {
		if len(rows) > 1 {
			if _, err := tx.Exec(ctx, insertOrders, len(rows)); err != nil {
				return err
			}
			return mark(ctx, tx.Conn(), "received", rows)
		}
		if _, err := tx.Exec(ctx, postgresEngine().order, "somebody", 42); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, markOne, rows[0])
		return err
	})
}

// gather returns a full batch, or what has come for a while.
func (in *inbox) gather(ctx context.Context, most int) ([]amqp091.Delivery, error) {
	var list []amqp091.Delivery
	var late <-chan time.Time
	for len(list) < most {
		select {
		case d, ok := <-in.from:
			if !ok {
				return nil, errors.New("the broker has ended the consumer")
			}
			list = append(list, d)
			if in.linger == 0 && len(in.from) == 0 {
				return list, nil
			}
			if late == nil {
				late = time.After(in.linger)
			}
		case <-late:
			return list, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return list, nil
}

// insert stores a batch in the inbox by one statement.
func (in *inbox) insert(ctx context.Context, list []amqp091.Delivery) ([][16]byte, error) {
	lines := make([]line, len(list))
	for i, d := range list {
		h := make(map[string]string, len(d.Headers))
		for k, v := range d.Headers {
			s, ok := v.(string)
			if !ok {
				return nil, fmt.Errorf("header %s is %T", k, v)
			}
			h[k] = s
		}
		lines[i] = line{headers: h, body: d.Body}
	}
	return in.insertLines(ctx, lines)
}

func (in *inbox) insertLines(ctx context.Context, list []line) ([][16]byte, error) {
	rows := make([][16]byte, len(list))
	messages := make([][]byte, len(list))
	headers := make([][]byte, len(list))
	bodies := make([][]byte, len(list))
	topics := make([]string, len(list))
	for i, l := range list {
		h := l.headers
		text, err := json.Marshal(h)
		if err != nil {
			return nil, err
		}
		rows[i] = ids.New()
		messages[i] = []byte(h["cap-msg-id"])
		headers[i] = text
		bodies[i] = l.body
		topics[i] = h["cap-msg-name"]
	}
	tag, err := in.storer.Exec(ctx, `INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, owner, headers, body,
			status, due_at, added_at, updated_at)
		SELECT id, 'v1', $1, 'raw', name, message, 1, headers, body, 0, clock_timestamp(), clock_timestamp(), clock_timestamp()
		FROM unnest($2::uuid[], $3::text[], $4::bytea[], $5::bytea[], $6::bytea[]) AS n (id, name, message, headers, body)
		ON CONFLICT (version, group_name, subscriber, name, message_id) DO NOTHING`, in.group, rows, topics, messages, headers, bodies)
	if err == nil && tag.RowsAffected() != int64(len(list)) { // none is redelivered here
		err = fmt.Errorf("%d of %d rows are new", tag.RowsAffected(), len(list))
	}
	return rows, err
}
