//go:build !capnofx

// Command layered moves money exactly once, through repositories that hold a pool and know nothing of gocap.
// A handler and an HTTP route call the same use case.
//
//	go run ./examples/layered
//	curl -d '{"Payer":"checking","Payee":"savings","Cents":250}' localhost:8080/transfers
//	curl -d '{"Payer":"checking","Payee":"savings","Cents":250}' localhost:8080/requests
//	curl localhost:8080/accounts
package main

import (
	"context"
	"errors"
	"flag"
	"log"

	"go.uber.org/fx"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/layered/bank"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func main() {
	file := flag.String("db", "layered.db", "the SQLite file")
	listen := flag.String("listen", "localhost:8080", "the address of the HTTP server")
	flag.Parse()
	fx.New(service(*file), fx.Supply(address(*listen)), fx.Invoke(serve)).Run()
}

func service(file string) fx.Option {
	return fx.Options(
		cap.ProvideStorage(sqlite.Open, file, sqlite.Config{}),
		cap.ProvideTransport(memqueue.New, memqueue.Config{}),
		fx.Supply(cap.Options{DefaultGroupName: "bank"}),
		fx.Provide(cap.Module),

		// This line gives the repositories pools that follow the context's transaction.
		fx.Provide((*gormstore.Store).ContextDB, (*gormstore.Store).ContextSQLDB),

		fx.Provide(bank.NewAccounts, bank.NewJournal, bank.NewTransfers, routes),
		fx.Supply(bank.Announce(announce)),
		fx.Invoke(migrate),
		cap.Handlers(subscriptions),
	)
}

func announce(ctx context.Context, t bank.Transfer) error {
	return cap.Publish(ctx, nil, "transfer.made", t) // nil is the context's transaction
}

func subscriptions(transfers *bank.Transfers) []subscribe.Subscription {
	return []subscribe.Subscription{
		subscribe.To("transfer.requested", func(ctx context.Context, t bank.Transfer) error {
			err := transfers.Make(ctx, t)
			if errors.Is(err, bank.ErrRefused) {
				return subscribe.Reject(err)
			}
			return err
		}),
		subscribe.To("transfer.made", func(_ context.Context, t bank.Transfer) error {
			log.Printf("moved %d cents from %s to %s", t.Cents, t.Payer, t.Payee)
			return nil
		}),
	}
}

func migrate(db *gorm.DB) error {
	if err := db.AutoMigrate(&bank.Account{}, &bank.Transfer{}); err != nil {
		return err
	}
	return db.Clauses(clause.OnConflict{DoNothing: true}).Create([]bank.Account{{ID: "checking", Cents: 10_000}, {ID: "savings"}}).Error
}
