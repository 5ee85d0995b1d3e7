package main

import (
	"context"
	"crypto/rand"
	"fmt"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// Each group gets its own copy of every message and keeps tables of its own. A product's
// messages have one key, so its deletion waits until the group has handled its creation.

// Coupon is a row of group coupon. Nothing in the table keeps a product from
// having two of them: that a message has its effect exactly once does.
type Coupon struct {
	ID        int64
	ProductID int64 `gorm:"index"`
	Code      string
}

// coupons is an ordinary repository. On the store's ContextDB, its writes commit together
// with the message's success, so they happen exactly once.
type coupons struct{ db *gorm.DB }

func subscribeCoupon(db *gorm.DB) {
	c := coupons{db}
	cap.Subscribe("product.created", c.issue, subscribe.Group("coupon"))
	cap.Subscribe("product.deleted", c.withdraw, subscribe.Group("coupon"))
}

func (c coupons) issue(ctx context.Context, p ProductCreated) error {
	return c.db.WithContext(ctx).Create(&Coupon{ProductID: p.ID, Code: "SAVE-" + rand.Text()[:6]}).Error
}

func (c coupons) withdraw(ctx context.Context, p ProductDeleted) error {
	return c.db.WithContext(ctx).Delete(&Coupon{}, "product_id = ?", p.ID).Error
}

// File is a row of group files. The path is its key, and a removed file keeps its
// row: so each handler can run again without harm.
type File struct {
	Path      string `gorm:"primaryKey"`
	ProductID int64  `gorm:"index"`
	Removed   bool
}

// files works outside of the inbox transaction, as every handler does that calls
// another system. When the process dies between its work and the note that the
// message is handled, it runs again: it must bear that. NoTx tells gocap that this is intended.
type files struct{ db *gorm.DB }

func subscribeFiles(db *gorm.DB) {
	f := files{db}
	cap.Subscribe("product.created", f.upload, subscribe.Group("files"))
	cap.Subscribe("product.deleted", f.remove, subscribe.Group("files"))
}

// upload fails twice for each product, for you to see how it is tried again.
func (f files) upload(ctx context.Context, p ProductCreated) error {
	if info, ok := cap.InfoFromContext(ctx); ok && info.Attempt < 3 {
		return fmt.Errorf("the file server does not answer (attempt %d; the third will succeed)", info.Attempt)
	}
	rows := []File{
		{Path: fmt.Sprintf("product-%d/photo.jpg", p.ID), ProductID: p.ID},
		{Path: fmt.Sprintf("product-%d/manual.pdf", p.ID), ProductID: p.ID},
	}
	ctx = cap.ContextWithTx(ctx, cap.NoTx)
	return f.db.WithContext(ctx).Clauses(clause.OnConflict{DoNothing: true}).Create(&rows).Error
}

func (f files) remove(ctx context.Context, p ProductDeleted) error {
	ctx = cap.ContextWithTx(ctx, cap.NoTx)
	return f.db.WithContext(ctx).Model(&File{}).Where("product_id = ?", p.ID).Update("removed", true).Error
}
