//go:build !capnofx

// Command hello publishes one message in a transaction and handles it.
package main

import (
	"context"
	"log"
	"time"

	"go.uber.org/fx"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type Product struct{ ID, Name string }

type Listing struct{ Title string }

// Catalog is an ordinary repository, which knows nothing of gocap.
type Catalog struct{ db *gorm.DB }

func (c Catalog) Add(ctx context.Context, p Product) error {
	log.Println("handled:", p.Name)
	return c.db.WithContext(ctx).Create(&Listing{Title: p.Name}).Error
}

func main() {
	fx.New(
		cap.ProvideStorage(sqlite.Open, "hello.db", sqlite.Config{}),
		cap.ProvideTransport(memqueue.New, memqueue.Config{}),
		fx.Supply(cap.Options{DefaultGroupName: "shop"}),
		fx.Provide(cap.Module),
		fx.Provide((*gormstore.Store).ContextDB), // a *gorm.DB that joins the handler's transaction
		fx.Invoke(func(db *gorm.DB) error {
			// Each listing is written exactly once: an error rolls it back and causes a retry.
			cap.Subscribe("product.added", Catalog{db}.Add, subscribe.Unordered(), subscribe.Timeout(10*time.Second))
			return db.AutoMigrate(&Product{}, &Listing{})
		}),
		// Depending on *cap.Bus makes fx start the bus, before this hook.
		fx.Invoke(func(lc fx.Lifecycle, _ *cap.Bus, db *gorm.DB) {
			lc.Append(fx.StartHook(func(ctx context.Context) error { return addProduct(ctx, db) }))
		}),
	).Run() // until Ctrl-C
}

func addProduct(ctx context.Context, db *gorm.DB) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		p := Product{ID: cap.NewID(), Name: "lamp"}
		if err := tx.Create(&p).Error; err != nil {
			return err
		}
		return cap.Publish(ctx, tx, "product.added", p) // sent only if tx commits
	})
}
