package compare

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
)

// mysqlRelay measures the function that prepare returns, which sends the backlog that prepare has stored.
func mysqlRelay(prepare func(context.Context, *site, *gormstore.Store) (drain func(context.Context) error, err error)) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		store, err := s.mysqlStore(ctx, 0, gormConfig())
		if err := errors.Join(err, s.groupDeclared(ctx)); err != nil {
			return nil, err
		}
		drain, err := prepare(ctx, s, store)
		return func(ctx context.Context) (measure, error) {
			m, err := timed(s.messages, func() error { return drain(ctx) })
			var sent int
			err = errors.Join(err, store.DB().WithContext(ctx).Raw("SELECT count(*) FROM cap_published WHERE status = 2").Scan(&sent).Error)
			if err == nil && sent != s.messages {
				err = fmt.Errorf("%d rows have succeeded, want %d", sent, s.messages)
			}
			return m, errors.Join(err, inQueue(s, s.groupQueue()))
		}, err
	}
}

// publishBacklog stores unowned rows in tx, through a bus that is not started.
func (s *site) publishBacklog(ctx context.Context, store *gormstore.Store, tx cap.Tx) error {
	bus, err := publisher(store)
	if err != nil {
		return err
	}
	return bus.PublishMany(ctx, tx, slices.Repeat([]cap.Outgoing{{Topic: topic, Msg: json.RawMessage(s.body())}}, s.messages)...)
}

// ourMySQLRelay gives the backlog to a running bus, as relayOwn does.
func ourMySQLRelay(ctx context.Context, s *site, store *gormstore.Store) (func(context.Context) error, error) {
	g := gate{s.rabbit(), make(chan struct{})}
	t := newTally(s.messages)
	bus, err := s.start(ctx, settledCounts(busOptions(store, g), t))
	if err != nil {
		return nil, err
	}
	var owner int64
	if err := store.DB().WithContext(ctx).Raw("SELECT number FROM cap_instances WHERE box = 'published' AND ended_at IS NULL").Row().Scan(&owner); err != nil {
		return nil, err
	}
	tx := store.DB().WithContext(ctx).Begin()
	err = errors.Join(s.publishBacklog(ctx, store, tx), tx.Exec("UPDATE cap_published SET owner = ?", owner).Error, tx.Commit().Error)
	return func(ctx context.Context) error {
		bus.Wake()
		close(g.open)
		return t.wait(ctx)
	}, err
}

func rawMySQLRelay(ctx context.Context, s *site, store *gormstore.Store) (func(context.Context) error, error) {
	db, err := store.DB().DB()
	return func(ctx context.Context) error {
		return s.rawPipeline(ctx, false, mysqlOutbox{db}.readAll, mysqlOutbox{db}.markAll)
	}, errors.Join(err, s.publishBacklog(ctx, store, cap.NoTx))
}

// mysqlOutbox has the statements of the hand-written relay.
type mysqlOutbox struct{ db *sql.DB }

func (o mysqlOutbox) readAll(ctx context.Context, to chan<- []line) error {
	var seq int64
	for {
		lines, err := o.readAfter(ctx, &seq)
		if err != nil || len(lines) == 0 {
			return err
		}
		select {
		case to <- lines:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (o mysqlOutbox) readAfter(ctx context.Context, seq *int64) (lines []line, err error) {
	rows, err := o.db.QueryContext(ctx, "SELECT seq, id, headers, body FROM cap_published WHERE seq > ? AND due_at IS NOT NULL ORDER BY seq LIMIT ?", *seq, batch)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var m line
		var id, headers sql.RawBytes
		if err := rows.Scan(seq, &id, &headers, &m.body); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(headers, &m.headers); err != nil {
			return nil, err
		}
		copy(m.id[:], id)
		lines = append(lines, m)
	}
	return lines, rows.Err()
}

func (o mysqlOutbox) markAll(ctx context.Context, marks <-chan flight) error {
	for f := range marks {
		if err := f.confirmed(ctx); err != nil {
			return err
		}
		args := []any{time.Now().UnixMicro(), time.Now().Add(24 * time.Hour).UnixMicro()}
		for _, id := range f.ids {
			args = append(args, id[:])
		}
		//nolint:gosec // it adds only placeholders
		if _, err := o.db.ExecContext(ctx, "UPDATE cap_published FORCE INDEX (by_id) SET status = 2, due_at = NULL, updated_at = ?, expires_at = ?"+
			" WHERE id IN (?"+strings.Repeat(", ?", len(f.ids)-1)+")", args...); err != nil {
			return err
		}
	}
	return nil
}
