package main

import (
	"context"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/subscribe"
)

type bank struct {
	bus *cap.Bus
	db  *gorm.DB // from Store.ContextDB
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
		if err := b.db.WithContext(ctx).Create(&d).Error; err != nil {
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
	if err := b.db.WithContext(ctx).Exec("UPDATE accounts SET cents = cents + ? WHERE id = ?", d.Cents, d.Account).Error; err != nil {
		return err
	}
	if err := b.bus.Publish(ctx, nil, "deposit.credited", d); err != nil {
		return err
	}
	return demo.FailFirstAttempt(ctx)
}

func (b *bank) writeReceipt(ctx context.Context, d demo.Deposit) error {
	return b.db.WithContext(ctx).Exec("INSERT INTO receipts VALUES (?)", d.ID).Error
}

func (b *bank) balance(ctx context.Context, account string) (cents int, err error) {
	err = b.db.WithContext(ctx).Table("accounts").Select("cents").Where("id = ?", account).Take(&cents).Error
	return cents, err
}
