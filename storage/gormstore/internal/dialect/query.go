package dialect

import (
	"context"
	"database/sql"
	"math/bits"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/storage"
)

// Limits of one statement.
const (
	MaxRows   = 512
	MaxQueues = 32
)

// Query is a statement with its arguments. Affected skips an empty one.
type Query struct {
	Text string
	Args []any
	// Scanner, if set, replaces the standard columns of a statement that returns records.
	Scanner RecordScanner
}

// SQL returns a Query.
func SQL(text string, args ...any) Query { return Query{Text: text, Args: args} }

// Exec runs the statement.
func (q Query) Exec(ctx context.Context, db storage.Execer) (sql.Result, error) {
	return mysqltx.Exec(ctx, db, q.Text, q.Args...)
}

// Affected runs the statement and returns how many rows it changed.
func (q Query) Affected(ctx context.Context, db storage.Execer) (int64, error) {
	if q.Text == "" {
		return 0, nil
	}
	res, err := q.Exec(ctx, db)
	if err != nil {
		return 0, err
	}
	return res.RowsAffected()
}

func (q Query) query(ctx context.Context, db Querier) (*sql.Rows, error) {
	return db.QueryContext(mysqltx.WithProtocol(ctx, mysqltx.AsText), q.Text, q.Args...)
}

// Each calls f with every row of the reply.
func (q Query) Each(ctx context.Context, db Querier, f func(rows *sql.Rows) error) error {
	rows, err := q.query(ctx, db)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := f(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// ReadAll reads a result of one column.
func ReadAll[T any](ctx context.Context, db Querier, q Query) ([]T, error) {
	var list []T
	err := q.Each(ctx, db, func(rows *sql.Rows) error {
		var v T
		err := rows.Scan(&v)
		list = append(list, v)
		return err
	})
	return list, err
}

// Into scans the result into r.
func (q Query) Into(ctx context.Context, db Querier, r *Reader) error {
	rows, err := q.query(ctx, db)
	if err != nil {
		return err
	}
	if q.Scanner == nil {
		q.Scanner = new(columnScanner)
	}
	return r.read(rows, q.Scanner)
}

// Querier is a pool or a transaction.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// Conn is a transaction, or a connection.
type Conn interface {
	storage.Execer
	Querier
}

// Batches calls f with parts of s of at most n.
func Batches[T any](s []T, n int, f func(part []T) error) error {
	for len(s) > 0 {
		k := min(len(s), n)
		if err := f(s[:k]); err != nil {
			return err
		}
		s = s[k:]
	}
	return nil
}

// RowQuerier is a pool or a transaction.
type RowQuerier interface {
	Querier
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Tx is a *sql.Tx, or a wrapper around one.
type Tx interface {
	gorm.ConnPool
	gorm.TxCommitter
}

// Padded rounds n up to a power of two, so that few distinct statements need
// preparing.
func Padded(n, limit int) int {
	return min(1<<bits.Len(uint(n-1)), limit)
}
