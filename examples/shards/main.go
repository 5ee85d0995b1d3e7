// Command shards keeps customers in two SQLite files, and charges each in the right one.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type Charge struct {
	Customer string
	Cents    int
}

func main() {
	if err := run(context.Background(), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "shards")
	if err != nil {
		return err
	}
	stores := map[string]*gormstore.Store{}
	defer func() {
		for _, store := range stores {
			err = errors.Join(err, store.Close())
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	for _, name := range []string{"home", "eu", "us"} {
		store, err := sqlite.Open(filepath.Join(dir, name+".db"), sqlite.Config{})
		if err != nil {
			return err
		}
		stores[name] = store
	}
	if err := errors.Join(stores["eu"].DB().AutoMigrate(&Charge{}), stores["us"].DB().AutoMigrate(&Charge{})); err != nil {
		return err
	}

	var directory sync.Map // in production, a cached table whose entries never change
	directory.Store("anna", "eu")
	directory.Store("bob", "us")
	receipts := make(chan string, 3)
	shards, err := capshard.New(capshard.Config{
		Options: cap.Options{
			Storage: stores["home"], Transport: memqueue.New(memqueue.Config{}),
			DefaultGroupName: "billing", TenantHeader: "customer", FailedRetryInterval: time.Second,
			Subscriptions: []subscribe.Subscription{
				subscribe.To("order.placed", gormstore.Handle(charge)),
				subscribe.To("order.charged", func(_ context.Context, receipt string) error {
					receipts <- receipt
					return nil
				}),
			},
		},
		Shards: map[string]storage.Storage{"eu": stores["eu"], "us": stores["us"]},
		ShardOfTenant: func(_ context.Context, customer string) (string, error) {
			if shard, ok := directory.Load(customer); ok {
				return shard.(string), nil
			}
			return "", fmt.Errorf("%s is not in the directory", customer)
		},
	})
	if err != nil {
		return err
	}
	if err := shards.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, shards.Stop(ctx)) }()

	for _, customer := range []string{"chloe", "anna", "bob"} { // any service could publish these
		if err := shards.Home().Publish(cap.ContextWithTenant(ctx, customer), cap.NoTx, "order.placed", Charge{customer, 500}); err != nil {
			return err
		}
	}
	first, second := <-receipts, <-receipts
	directory.Store("chloe", "eu") // her order has waited in home.db
	_, err = fmt.Fprintf(out, "%s\n%s\n%s\n", first, second, <-receipts)
	return err
}

// charge is an ordinary handler. Its transaction is in the customer's shard.
func charge(ctx context.Context, tx *gorm.DB, c Charge) error {
	if err := tx.Create(&c).Error; err != nil {
		return err
	}
	return cap.Publish(ctx, tx, "order.charged", "charged "+c.Customer+" in "+capshard.NameFromContext(ctx))
}
