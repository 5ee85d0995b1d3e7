package gormstore

import (
	"context"
	"sync"

	"github.com/capbus/gocap/storage"
)

var (
	_ storage.EndLearner  = (*probedWriter)(nil)
	_ storage.EndNotifier = (*TxEnd)(nil)
	_ storage.EndNotifier = (*inboxTx)(nil)
)

// TxEnd is a storage.EndNotifier: whoever ends the transaction calls Tell. The
// zero value is ready.
type TxEnd struct {
	values sync.Map

	mu        sync.Mutex
	ended     bool
	committed bool
	funcs     []func(committed bool)
}

// OnEnd implements storage.EndNotifier: f is called by Tell, or at once.
func (e *TxEnd) OnEnd(f func(committed bool)) {
	e.mu.Lock()
	ended := e.ended
	if !ended {
		e.funcs = append(e.funcs, f)
	}
	e.mu.Unlock()
	if ended {
		f(e.committed) // not written any more
	}
}

// TxValues implements storage.EndNotifier.
func (e *TxEnd) TxValues() *sync.Map { return &e.values }

// Tell tells that the transaction is over; committed is false only if it is
// certain that it was rolled back. Only the first call counts.
func (e *TxEnd) Tell(committed bool) {
	e.mu.Lock()
	funcs := e.funcs
	if !e.ended {
		e.ended, e.committed, e.funcs = true, committed, nil
	}
	e.mu.Unlock()
	for _, f := range funcs {
		f(committed)
	}
}

// endKey is where the context of a statement that publishes has its *notifierRequest.
type endKey struct{}

// notifierRequest asks who tells of the end of the transaction.
type notifierRequest struct{ notifier storage.EndNotifier }

// TellEnd is called by connections that know when their transactions end
// (Config.TellsEnd), with the context of each statement in one. If a Store asks,
// it gets what n returns; nil: that is not known.
//
// A *sql.Tx tells nobody of its end. To ask it, now and then, whether it has
// ended costs a message half a millisecond and more, and the answer comes when
// the commit begins, so that the row may not be there yet.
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
