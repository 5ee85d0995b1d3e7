package main

import (
	"context"

	"github.com/gogf/gf/v2/database/gdb"
	"github.com/gogf/gf/v2/frame/g"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/subscribe"
)

type bank struct{ bus *cap.Bus }

// dao returns the model that the method Ctx of a generated DAO returns.
func dao(ctx context.Context, table string) *gdb.Model { return g.DB().Model(table).Safe().Ctx(ctx) }

func (b *bank) subscriptions() []subscribe.Subscription {
	return []subscribe.Subscription{
		subscribe.To("deposit.made", b.credit),
		subscribe.To("deposit.credited", b.writeReceipt),
	}
}

// deposit stores the row and the message together. It returns after the commit.
func (b *bank) deposit(ctx context.Context, d demo.Deposit) error {
	return b.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
		if _, err := dao(ctx, "deposits").Insert(d); err != nil {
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
	err := g.DB().Transaction(ctx, func(ctx context.Context, _ gdb.TX) error { // here it is a savepoint
		_, err := dao(ctx, "accounts").Where("id", d.Account).Increment("cents", d.Cents)
		return err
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
	_, err := dao(ctx, "receipts").Insert(g.Map{"deposit": d.ID})
	return err
}

func (b *bank) balance(ctx context.Context, account string) (int, error) {
	var row struct{ Cents int }
	err := dao(ctx, "accounts").Where("id", account).Scan(&row)
	return row.Cents, err
}
