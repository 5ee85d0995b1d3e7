package pgxstore

import (
	"context"

	"github.com/capbus/gocap/internal/sqltx/driver/pgahead"
	"github.com/capbus/gocap/internal/sqltx/tx/ahead"
)

// A connection of a pool with Configure defers the savepoint of a repository's transaction, as one of postgres.Open
// does. Nothing may then be written past its filter before the next statement.

type immediateKey struct{}

// withImmediateSavepoints is for a call that may send nothing, and leave the connection to the application.
func withImmediateSavepoints(ctx context.Context) context.Context {
	return context.WithValue(ctx, immediateKey{}, true)
}

// beforeSavepoint lets the savepoint wait for the next statement where that is safe, and BEGIN too.
func (c conn) beforeSavepoint(ctx context.Context, mark *ahead.Statement) error {
	if c.own == nil || !c.d.defersSavepoints || ctx.Value(immediateKey{}) != nil {
		return nil
	}
	mark.Approved = true
	t := c.own
	if t.inner != nil || t.beginMark == nil || !pgahead.HasFilter(t.raw) {
		return nil
	}
	t.beginMark.Approved = true
	return t.begin(ahead.With(t.ctx, t.beginMark)) //nolint:contextcheck // a deferred BEGIN lasts as long as the transaction
}
