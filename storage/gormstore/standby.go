package gormstore

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/internal/sqltx/database/pgstandby"
	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// insertSkipping runs an INSERT of n rows that may skip duplicates. If the standby may lack one of those, it
// makes the commit of tx wait for the standby, and reports that.
func (s *Store) insertSkipping(ctx context.Context, tx storage.Execer, q dialect.Query, n int) (inserted int64, unconfirmed bool, err error) {
	if _, ok := s.d.(dialect.Replicator); !ok {
		inserted, err = q.Affected(ctx, tx)
		return inserted, false, err
	}
	q.Text = pgstandby.FlagSkipped(q.Text, n)
	count, err := q.Affected(ctx, tx)
	if err != nil {
		return 0, false, err
	}
	inserted, unconfirmed = pgstandby.Inserted(count, n)
	if unconfirmed {
		_, err = tx.ExecContext(ctx, pgstandby.Barrier)
	}
	return inserted, unconfirmed, err
}

// readFlagged reads a result of one column, and reports whether the standby may lack it.
func readFlagged[T any](ctx context.Context, s *Store, q dialect.Query) (found []T, unconfirmed bool, err error) {
	d, ok := s.d.(dialect.Replicator)
	if !ok {
		found, err = dialect.ReadAll[T](ctx, s.reader, q)
		return found, false, err
	}
	err = d.FlagStandby(q).Each(ctx, s.reader, func(rows *sql.Rows) error {
		var v T
		err := rows.Scan(&v, &unconfirmed)
		found = append(found, v)
		return err
	})
	return found, unconfirmed, err
}

// readConfirmed reads a result of one column, and returns it when the standby has it. The transaction keeps the
// read and the barrier on one server.
func readConfirmed[T any](ctx context.Context, s *Store, q dialect.Query) (found []T, err error) {
	err = s.inTx(ctx, func(ctx context.Context, tx dialect.Conn) (err error) {
		if found, err = dialect.ReadAll[T](ctx, tx, q); err != nil {
			return err
		}
		_, err = tx.ExecContext(ctx, pgstandby.Barrier)
		return err
	})
	return found, err
}

// unlessCancelled returns err, or else the error of pgstandby.Cancelled.
func (s *Store) unlessCancelled(ctx context.Context, err error) error {
	if _, ok := s.d.(dialect.Replicator); !ok || err != nil || ctx.Err() == nil {
		return err
	}
	return pgstandby.Cancelled(s.urgent(ctxtx.Without(ctx)), s.reader)
}
