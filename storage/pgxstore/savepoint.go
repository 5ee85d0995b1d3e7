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

// beforeSavepoint lets BEGIN wait for the next statement too, or takes the mark so that the savepoint does not wait.
func (c conn) beforeSavepoint(ctx context.Context, mark *ahead.Statement) error {
	if c.own == nil || !c.d.defersSavepoints || ctx.Value(immediateKey{}) != nil {
		mark.Take()
		return nil
	}
	t := c.own
	if t.inner != nil || t.beginMark == nil || !pgahead.HasFilter(t.raw) {
		return nil
	}
	return t.begin(ahead.With(t.ctx, t.beginMark)) //nolint:contextcheck // a deferred BEGIN lasts as long as the transaction
}
