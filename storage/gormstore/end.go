package gormstore

import (
	"context"

	"github.com/capbus/gocap/storage"
)

var (
	_ storage.EndLearner  = (*probedWriter)(nil)
	_ storage.EndNotifier = (*inboxTx)(nil)
)

// Append implements storage.Writer.
func (w *probedWriter) Append(ctx context.Context, recs ...*storage.Record) error {
	if w.s.opened.OffersEnd {
		ctx = w.ask.Context(ctx)
	}
	return w.writer.Append(ctx, recs...)
}

// Notifier implements storage.EndLearner.
func (w *probedWriter) Notifier() storage.EndNotifier { return w.ask.Notifier }
