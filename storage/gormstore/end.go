package gormstore

import (
	"context"
	"sync"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/txend"
)

var (
	_ storage.EndLearner  = (*probedWriter)(nil)
	_ storage.EndNotifier = (*TxEnd)(nil)
	_ storage.EndNotifier = (*inboxTx)(nil)
)

// TxEnd implements storage.EndNotifier. The code that ends the transaction calls Tell.
// The zero value is ready to use.
type TxEnd struct{ end txend.Notifier }

// OnEnd implements storage.EndNotifier. Tell calls f; if it has already run, f is
// called immediately.
func (e *TxEnd) OnEnd(f func(committed bool)) { e.end.OnEnd(f) }

// TxValues implements storage.EndNotifier.
func (e *TxEnd) TxValues() *sync.Map { return e.end.TxValues() }

// Tell reports the end of the transaction. Pass false only after a certain rollback.
// Later calls do nothing.
func (e *TxEnd) Tell(committed bool) { e.end.Tell(committed) }

// endKey is the context key of a publishing statement's *notifierRequest.
type endKey struct{}

// notifierRequest receives the notifier of a transaction from TellEnd.
type notifierRequest struct{ notifier storage.EndNotifier }

// TellEnd lets a connection provide the notifier of its current transaction; see
// Config.TellsEnd. Call it with the context of each statement in a transaction. It
// calls n only if a Store is publishing; n may return nil.
//
// Without a notifier the engine polls the *sql.Tx, which delays each message by half a
// millisecond or more.
func TellEnd(ctx context.Context, n func() storage.EndNotifier) {
	if ask, _ := ctx.Value(endKey{}).(*notifierRequest); ask != nil {
		ask.notifier = n()
	}
}

// Append implements storage.Writer.
func (w *probedWriter) Append(ctx context.Context, recs ...*storage.Record) error {
	if w.s.cfg.TellsEnd {
		ctx = context.WithValue(ctx, endKey{}, &w.ask)
	}
	return w.writer.Append(ctx, recs...)
}

// Notifier implements storage.EndLearner.
func (w *probedWriter) Notifier() storage.EndNotifier { return w.ask.notifier }
