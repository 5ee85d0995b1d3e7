package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	amqp091 "github.com/rabbitmq/amqp091-go"
	"golang.org/x/sync/errgroup"
)

// batch is the most rows in one statement of the raw side.
const batch = 500

// line is a message of the raw side.
type line struct {
	id      [16]byte
	headers map[string]string
	body    []byte
}

// flight is a batch that awaits its confirmations; into a sink there are none.
type flight struct {
	ids      [][16]byte
	confirms []*amqp091.DeferredConfirmation
}

// by is a connection of the raw side to the broker.
type by struct {
	ch       *amqp091.Channel
	exchange string
}

// markers is how many batches the raw relay marks at once.
const markers = 2

// rawRelay reads, publishes and marks beside each other, a batch each, on three
// connections to the database and one channel.
func rawRelay(intoSink bool, size int) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		_, dsn, err := s.store(ctx)
		if err != nil {
			return nil, err
		}
		if !intoSink {
			if err := s.groupDeclared(ctx); err != nil {
				return nil, err
			}
		}
		if err := s.fillOutbox(ctx, dsn, s.messages, 0); err != nil {
			return nil, err
		}
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error { return s.rawDrain(ctx, dsn, intoSink, size) })
			return m, errors.Join(err, s.sentAll(ctx, dsn, intoSink))
		}, s.settle(ctx)
	}
}

func (s *site) rawDrain(ctx context.Context, dsn string, intoSink bool, size int) error {
	reader, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer reader.Close(ctx) //nolint:errcheck // nothing is left to be sent
	return s.rawPipeline(ctx, intoSink,
		func(ctx context.Context, to chan<- []line) error { return readAll(ctx, reader, size, to) },
		func(ctx context.Context, marks <-chan flight) error { return markAll(ctx, dsn, marks) })
}

// rawPipeline publishes between one reader and several markers.
func (s *site) rawPipeline(ctx context.Context, intoSink bool, reader func(context.Context, chan<- []line) error, marker func(context.Context, <-chan flight) error) error {
	var to *by
	if !intoSink {
		_, ch, err := s.channel()
		if err != nil {
			return err
		}
		if err := ch.Confirm(false); err != nil {
			return err
		}
		to = &by{ch, s.name}
	}
	read, marks := make(chan []line, 1), make(chan flight, 1)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		defer close(read)
		return reader(ctx, read)
	})
	g.Go(func() error {
		defer close(marks)
		for lines := range read {
			f, err := to.publish(lines)
			if err != nil {
				return err
			}
			select {
			case marks <- f:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})
	for range markers {
		g.Go(func() error { return marker(ctx, marks) })
	}
	return g.Wait()
}

// markAll marks what is confirmed, batch by batch.
func markAll(ctx context.Context, dsn string, marks <-chan flight) error {
	c, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer c.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is left to be sent
	for f := range marks {
		if err := f.confirmed(ctx); err != nil {
			return err
		}
		if err := mark(ctx, c, "published", f.ids); err != nil {
			return err
		}
	}
	return nil
}

// readAll hands over the due rows, batch by batch, with a cursor.
func readAll(ctx context.Context, c *pgx.Conn, size int, to chan<- []line) error {
	var at time.Time
	var seq int64
	for {
		list, err := readSome(ctx, c, size, &at, &seq)
		if err != nil || len(list) == 0 {
			return err
		}
		select {
		case to <- list:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func readSome(ctx context.Context, c *pgx.Conn, size int, at *time.Time, seq *int64) ([]line, error) {
	rows, err := c.Query(ctx, `SELECT id, headers, body, due_at, seq FROM cap_published WHERE version = 'v1' AND owner IS NULL
		AND ordering_key IS NULL AND due_at <= now() AND (due_at, seq) > ($1, $2) ORDER BY owner, due_at, seq LIMIT $3`, pgx.QueryExecModeCacheDescribe, *at, *seq, size)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(c pgx.CollectableRow) (m line, err error) {
		var headers []byte
		if err = c.Scan(&m.id, &headers, &m.body, at, seq); err == nil {
			err = json.Unmarshal(headers, &m.headers)
		}
		return m, err
	})
}

// publish sends a batch, mandatory and persistent; without a broker it is taken.
func (b *by) publish(lines []line) (f flight, err error) {
	f.ids = make([][16]byte, len(lines))
	for i, m := range lines {
		f.ids[i] = m.id
		if b == nil {
			continue
		}
		headers := make(amqp091.Table, len(m.headers))
		for k, v := range m.headers {
			headers[k] = v
		}
		d, err := b.ch.PublishWithDeferredConfirm(b.exchange, topic, true, false, amqp091.Publishing{
			Headers: headers, MessageId: m.headers["cap-msg-id"], DeliveryMode: amqp091.Persistent, Body: m.body,
		})
		if err != nil {
			return f, err
		}
		f.confirms = append(f.confirms, d)
	}
	return f, nil
}

func (f flight) confirmed(ctx context.Context) error {
	for _, c := range f.confirms {
		if ok, err := c.WaitContext(ctx); err != nil {
			return err
		} else if !ok {
			return errors.New("the broker refused a message")
		}
	}
	return nil
}

// mark settles rows as sent or handled, to be kept for a day.
func mark(ctx context.Context, c *pgx.Conn, table string, list [][16]byte) error {
	tag, err := c.Exec(ctx, `UPDATE cap_`+table+` SET status = 2, due_at = NULL, owner = NULL, updated_at = clock_timestamp(),
		expires_at = clock_timestamp() + interval '1 day' WHERE id = ANY($1::uuid[]) AND expires_at IS NULL`, pgx.QueryExecModeCacheDescribe, list)
	if err == nil && tag.RowsAffected() != int64(len(list)) {
		err = fmt.Errorf("%d of %d rows marked", tag.RowsAffected(), len(list))
	}
	return err
}

// oneByOne is the outbox that is written first: it reads some rows, and sends,
// confirms and marks each by itself.
func oneByOne(intoSink bool) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		_, dsn, err := s.store(ctx)
		if err != nil {
			return nil, err
		}
		var to *by
		if !intoSink {
			if err := s.groupDeclared(ctx); err != nil {
				return nil, err
			}
			_, ch, err := s.channel()
			if err != nil {
				return nil, err
			}
			if err := ch.Confirm(false); err != nil {
				return nil, err
			}
			to = &by{ch, s.name}
		}
		if err := s.fillOutbox(ctx, dsn, s.messages, 0); err != nil {
			return nil, err
		}
		c, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return nil, err
		}
		s.later(c.Close)
		return func(ctx context.Context) (measure, error) {
			return timed(s.messages, func() error {
				var at time.Time
				var seq int64
				for {
					lines, err := readSome(ctx, c, 100, &at, &seq)
					if err != nil || len(lines) == 0 {
						return err
					}
					for i := range lines {
						f, err := to.publish(lines[i : i+1])
						if err != nil {
							return err
						}
						if err := f.confirmed(ctx); err != nil {
							return err
						}
						if err := mark(ctx, c, "published", f.ids); err != nil {
							return err
						}
					}
				}
			})
		}, s.settle(ctx)
	}
}
