package compare

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// handOver gives committed messages to what sends them, in memory: all that wait
// go together. Marks are made beside.
type handOver struct {
	lines chan line
	next  atomic.Pointer[line] // of a single writer: what its transaction has written
	done  chan struct{}
	err   error
}

// start sends and marks until the lines are closed.
func (h *handOver) start(ctx context.Context, marker *pgx.Conn, send func([]line) (flight, error)) {
	flights := make(chan flight, 8)
	h.done = make(chan struct{})
	go func() {
		defer close(flights)
		for l := range h.lines {
			lines := []line{l}
			for len(lines) < batch && len(h.lines) > 0 {
				lines = append(lines, <-h.lines)
			}
			f, err := send(lines)
			if err != nil {
				h.err = err
				return
			}
			flights <- f
		}
	}()
	go func() {
		defer close(h.done)
		for f := range flights {
			if err := f.confirmed(ctx); err == nil {
				_ = mark(ctx, marker, "published", f.ids) //nolint:errcheck // what is not marked shows in the table
			}
		}
	}()
}

// fresh is a message and its arguments for the INSERT.
func fresh(body []byte) (line, []any) {
	id := ids.New()
	text := storage.ID(id).String()
	return line{id: id, headers: map[string]string{
		"cap-msg-id": text, "cap-msg-name": topic, "cap-corr-id": text, "cap-corr-seq": "0", "cap-msg-type": "RawMessage",
		"cap-senttime": "2026-01-02T03:04:05.123456789Z",
	}, body: body}, []any{text, topic, headersLike(text), body}
}

// handingOver starts one, which ends with the site.
func (s *site) handingOver(ctx context.Context, marker *pgx.Conn, send func([]line) (flight, error)) *handOver {
	h := &handOver{lines: make(chan line, 2*batch)}
	h.start(context.WithoutCancel(ctx), marker, send)
	s.later(func(ctx context.Context) error {
		close(h.lines)
		<-h.done
		return errors.Join(h.err, marker.Close(ctx))
	})
	return h
}

// rawHandOver is a path whose messages go to send.
func (s *site) rawHandOver(ctx context.Context, db *sql.DB, marker *pgx.Conn, send func([]line) (flight, error)) (*sql.DB, func(context.Context, *sql.Tx, []byte) error, func([]byte), error) {
	h := s.handingOver(ctx, marker, send)
	e := postgresEngine()
	return db, func(ctx context.Context, tx *sql.Tx, body []byte) error {
		l, args := fresh(body)
		h.next.Store(&l)
		_, err := tx.ExecContext(ctx, e.outbox, args...)
		return err
	}, func([]byte) { h.lines <- *h.next.Load() }, nil
}

// rawThrough hands over in memory, publishes with confirms, consumes, stores and
// handles, all without waiting for more.
func rawThrough(ctx context.Context, s *site, c *clock) (*sql.DB, func(context.Context, *sql.Tx, []byte) error, func([]byte), error) {
	_, dsn, err := s.store(ctx)
	if err != nil {
		return nil, nil, nil, err
	}
	if err := s.groupDeclared(ctx); err != nil {
		return nil, nil, nil, err
	}
	to, err := s.confirming()
	if err != nil {
		return nil, nil, nil, err
	}
	if err := s.rawInbox(ctx, dsn, s.messages+s.warmUp(), 0, c.arrived); err != nil {
		return nil, nil, nil, err
	}
	db, err := s.sqlPool(dsn, 4)
	if err != nil {
		return nil, nil, nil, err
	}
	marker, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return nil, nil, nil, err
	}
	return s.rawHandOver(ctx, db, marker, to.publish)
}

// confirming is a channel to the exchange of the site.
func (s *site) confirming() (*by, error) {
	_, ch, err := s.channel()
	if err != nil {
		return nil, err
	}
	return &by{ch, s.name}, ch.Confirm(false)
}

// rawInbox takes n messages beside, and hands them over.
func (s *site) rawInbox(ctx context.Context, dsn string, n int, linger time.Duration, handle func([]byte)) error {
	in, err := s.dialInbox(ctx, dsn, 2*batch)
	if err != nil {
		return err
	}
	in.linger = linger
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan error, 1)
	go func() { done <- in.run(ctx, s, dsn, n, 0, handle) }()
	s.later(func(context.Context) error {
		defer cancel()
		select {
		case err := <-done:
			return err
		case <-time.After(time.Second): // the run has failed before all had come
			cancel()
			return <-done
		}
	})
	return nil
}
