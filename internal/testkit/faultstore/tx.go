package faultstore

import (
	"context"
	"sync"

	"github.com/capbus/gocap/storage"
)

// txEnd forwards the optional interfaces of a writer.
type txEnd struct{ writer storage.Writer }

func (e txEnd) OnEnd(f func(committed bool))  { as[storage.EndNotifier](e.writer).OnEnd(f) }
func (e txEnd) TxValues() *sync.Map           { return as[storage.EndNotifier](e.writer).TxValues() }
func (e txEnd) Ended() bool                   { return as[storage.EndProber](e.writer).Ended() }
func (e txEnd) TxKey() any                    { return as[storage.EndProber](e.writer).TxKey() }
func (e txEnd) Notifier() storage.EndNotifier { return as[storage.EndLearner](e.writer).Notifier() }

// writer wraps the result of Bind.
type writer struct {
	txEnd

	hooks *Hooks
}

func (w *writer) Append(ctx context.Context, recs ...*storage.Record) error {
	if err := w.hooks.before(ctx, Call{Method: "AppendBound", Box: storage.Outbox}); err != nil {
		return err
	}
	if hook := w.hooks.AppendBound; hook != nil {
		return hook(ctx, w.writer, recs)
	}
	return w.writer.Append(ctx, recs...)
}

// transaction wraps the result of Begin.
type transaction struct {
	txEnd

	inner storage.Tx
	hooks *Hooks
	ctx   context.Context //nolint:containedctx // bounds the transaction, as in database/sql
}

func (t *transaction) Value() any { return t.inner.Value() }

func (t *transaction) Append(ctx context.Context, recs ...*storage.Record) error {
	if err := t.hooks.before(ctx, Call{Method: "Append", Box: storage.Outbox}); err != nil {
		return err
	}
	if hook := t.hooks.Append; hook != nil {
		return hook(ctx, t.inner, recs)
	}
	return t.inner.Append(ctx, recs...)
}

func (t *transaction) Settle(ctx context.Context, m storage.Member, o storage.Outcome) error {
	if err := t.hooks.before(ctx, Call{Method: "SettleTx", Box: storage.Inbox}); err != nil {
		return err
	}
	if hook := t.hooks.SettleTx; hook != nil {
		return hook(ctx, t.inner, m, o)
	}
	return t.inner.Settle(ctx, m, o)
}

func (t *transaction) Commit() error {
	if err := t.hooks.before(t.ctx, Call{Method: "Commit"}); err != nil {
		return err
	}
	if hook := t.hooks.Commit; hook != nil {
		return hook(t.inner)
	}
	return t.inner.Commit()
}

func (t *transaction) Rollback() error {
	if hook := t.hooks.Rollback; hook != nil {
		return hook(t.inner)
	}
	return t.inner.Rollback()
}
