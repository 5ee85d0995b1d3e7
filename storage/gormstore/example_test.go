package gormstore_test

import (
	"context"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage/gormstore"
)

// The row commits together with the message's success, so it is written exactly once.
func ExampleHandle() {
	type Order struct{ ID string }
	type Charge struct{ OrderID string }
	charge := gormstore.Handle(func(_ context.Context, tx *gorm.DB, o Order) error {
		return tx.Create(&Charge{OrderID: o.ID}).Error
	})
	_ = charge // pass it to cap.Subscribe or subscribe.To
}
