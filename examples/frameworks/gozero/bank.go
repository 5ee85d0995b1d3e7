package main

import (
	"context"
	"database/sql"

	"github.com/zeromicro/go-zero/core/stores/sqlc"
	"github.com/zeromicro/go-zero/core/stores/sqlx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/subscribe"
)

// bank makes the calls that a cached model from goctl makes.
type bank struct {
	bus  *cap.Bus
	conn sqlc.CachedConn
}

func (b *bank) subscriptions() []subscribe.Subscription {
	return []subscribe.Subscription{
		subscribe.To("deposit.made", b.credit),
		subscribe.To("deposit.credited", b.writeReceipt),
	}
}

// deposit stores the row and the message together. It returns after the commit.
func (b *bank) deposit(ctx context.Context, d demo.Deposit) error {
	return b.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
		if _, err := b.conn.ExecNoCacheCtx(ctx, "INSERT INTO deposits VALUES (?, ?, ?)", d.ID, d.Account, d.Cents); err != nil {
			return err
		}
		if err := b.bus.Publish(ctx, nil, "deposit.made", d, cap.WithKey(d.Account)); err != nil {
			return err
		}
		return demo.Approve(d)
	})
}

// credit is a handler. Its writes and its message commit with the handler's success, or not at all.
func (b *bank) credit(ctx context.Context, d demo.Deposit) error {
	err := b.conn.TransactCtx(ctx, func(ctx context.Context, session sqlx.Session) error { // here it is a savepoint
		return add(ctx, b.conn.WithSession(session), d)
	})
	if err != nil {
		return err
	}
	if err := b.bus.Publish(ctx, nil, "deposit.credited", d); err != nil {
		return err
	}
	return demo.FailFirstAttempt(ctx)
}

func (b *bank) writeReceipt(ctx context.Context, d demo.Deposit) error {
	_, err := b.conn.ExecNoCacheCtx(ctx, "INSERT INTO receipts VALUES (?)", d.ID)
	return err
}

func cacheKey(account string) string { return "cache:accounts:id:" + account }

func balance(ctx context.Context, conn sqlc.CachedConn, account string) (cents int, err error) {
	err = conn.QueryRowCtx(ctx, &cents, cacheKey(account), func(ctx context.Context, conn sqlx.SqlConn, v any) error {
		return conn.QueryRowCtx(ctx, v, "SELECT cents FROM accounts WHERE id = ?", account)
	})
	return cents, err
}

// add needs no row lock, because the deposits of one account have the same key, and so run one at a time.
func add(ctx context.Context, conn sqlc.CachedConn, d demo.Deposit) error {
	cents, err := balance(ctx, conn, d.Account)
	if err != nil {
		return err
	}
	_, err = conn.ExecCtx(ctx, func(ctx context.Context, conn sqlx.SqlConn) (sql.Result, error) {
		return conn.ExecCtx(ctx, "UPDATE accounts SET cents = ? WHERE id = ?", cents+d.Cents, d.Account)
	}, cacheKey(d.Account))
	return err
}
