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

func main() {
	fx.New(
		cap.ProvideStorage(sqlite.Open, "hello.db", sqlite.Config{}),
		cap.ProvideTransport(memqueue.New, memqueue.Config{}),
		fx.Supply(cap.Options{DefaultGroupName: "shop"}),
		fx.Provide(cap.Module),
		fx.Provide(NewDB, NewProducts, NewCatalog),
		fx.Invoke(subscribeCatalog, addLampOnStart),
	).Run() // until Ctrl-C
}

type Product struct{ ID, Name string }

type Listing struct{ Title string }

// NewDB returns a *gorm.DB whose statements join a handler's transaction.
func NewDB(store *gormstore.Store) (*gorm.DB, error) {
	db := store.ContextDB()
	return db, db.AutoMigrate(&Product{}, &Listing{})
}

// Products stores each product and its message in one transaction.
type Products struct{ db *gorm.DB }

func NewProducts(db *gorm.DB) *Products { return &Products{db: db} }

func (s *Products) Add(ctx context.Context, p Product) error {
	return s.db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(&p).Error; err != nil {
			return err
		}
		return cap.Publish(ctx, tx, "product.added", p, cap.WithKey(p.ID))
	})
}

// Catalog is an ordinary repository, which knows nothing of gocap.
type Catalog struct{ db *gorm.DB }

func NewCatalog(db *gorm.DB) *Catalog { return &Catalog{db: db} }

func (c *Catalog) AddListing(ctx context.Context, p Product) error {
	log.Println("handled:", p.Name)
	return c.db.WithContext(ctx).Create(&Listing{Title: p.Name}).Error
}

func subscribeCatalog(catalog *Catalog) {
	cap.Subscribe("product.added", catalog.AddListing)
}

// addLampOnStart stands in for your HTTP server. Its *cap.Bus parameter makes fx start the bus first.
func addLampOnStart(lc fx.Lifecycle, _ *cap.Bus, products *Products) {
	lc.Append(fx.StartHook(func(ctx context.Context) error {
		return products.Add(ctx, Product{ID: cap.NewID(), Name: "lamp"})
	}))
}
