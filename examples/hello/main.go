//go:build !capnofx

// Command hello publishes one message in a transaction and handles it.
package main

import (
	"context"
	"log"

	"go.uber.org/fx"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/transport/memqueue"
)

type Product struct{ ID, Name string }

func main() {
	cap.Subscribe("product.added", func(_ context.Context, p Product) error {
		log.Println("handled:", p.Name) // returning an error would cause a retry
		return nil
	})

	fx.New(
		cap.ProvideStorage(sqlite.Open, "hello.db", sqlite.Config{}),
		cap.ProvideTransport(memqueue.New, memqueue.Config{}),
		fx.Supply(cap.Options{DefaultGroupName: "shop"}),
		fx.Provide(cap.Module),
		// Depending on *cap.Bus makes fx start the bus, before this hook.
		fx.Invoke(func(lc fx.Lifecycle, _ *cap.Bus, store *gormstore.Store) {
			lc.Append(fx.StartHook(func(ctx context.Context) error { return addProduct(ctx, store.DB()) }))
		}),
	).Run() // until Ctrl-C
}

func addProduct(ctx context.Context, db *gorm.DB) error {
	if err := db.AutoMigrate(&Product{}); err != nil {
		return err
	}
	return db.Transaction(func(tx *gorm.DB) error {
		p := Product{ID: cap.NewID(), Name: "lamp"}
		if err := tx.Create(&p).Error; err != nil {
			return err
		}
		return cap.Publish(ctx, tx, "product.added", p) // sent only if tx commits
	})
}
