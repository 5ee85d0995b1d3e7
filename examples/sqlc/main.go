// Command sqlc is a service on pgx and sqlc, with one pool. It stores a purchase, and a handler
// writes its invoice exactly once. DATABASE_URL names the PostgreSQL database.
//
// sqlc has generated package db from schema.sql and query.sql; run "sqlc generate" after changing them.
package main

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/sqlc/db"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

//go:embed schema.sql
var schema string

type Purchase struct {
	ID, Customer string
	Lines        []Line
}

type Line struct {
	Item  string
	Cents int64
}

type Invoiced struct {
	Purchase string
	Number   int64
}

type shop struct {
	pool    *pgxpool.Pool
	queries *db.Queries
}

// buy stores a purchase and its message in one transaction.
func (s shop) buy(ctx context.Context, events cap.Publisher, p Purchase) error {
	return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		if err := s.queries.WithTx(tx).CreatePurchase(ctx, db.CreatePurchaseParams{ID: p.ID, Customer: p.Customer}); err != nil {
			return err
		}
		return events.Publish(ctx, tx, "purchase.made", p)
	})
}

// invoice runs in the transaction that records the success of its message.
func (s shop) invoice(ctx context.Context, tx pgx.Tx, p Purchase) error {
	q := s.queries.WithTx(tx)
	number, err := q.CreateInvoice(ctx, p.ID)
	if err != nil {
		return err
	}
	var lines []db.AddInvoiceLinesParams
	var items []string
	for _, l := range p.Lines {
		lines = append(lines, db.AddInvoiceLinesParams{Invoice: number, Item: l.Item, Cents: l.Cents})
		items = append(items, l.Item)
	}
	if err := q.CountSale(ctx, items).Close(); err != nil { // SendBatch
		return err
	}
	if _, err := q.AddInvoiceLines(ctx, lines); err != nil { // CopyFrom
		return err
	}
	return cap.Publish(ctx, tx, "purchase.invoiced", Invoiced{Purchase: p.ID, Number: number})
}

func run(ctx context.Context, dsn string, out io.Writer) (err error) {
	cfg, err := pgxpool.ParseConfig(dsn)
	if err != nil {
		return err
	}
	pgxstore.Configure(cfg)
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, schema); err != nil {
		return err
	}
	store := pgxstore.New(pool, pgxstore.Config{})
	defer func() { err = errors.Join(err, store.Close()) }()

	s := shop{pool, db.New(pool)}
	purchase := cap.NewID()
	invoiced := make(chan struct{}, 1)
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}), DefaultGroupName: "shop",
		Subscriptions: []subscribe.Subscription{
			subscribe.To("purchase.made", pgxstore.Handle(s.invoice)),
			subscribe.To("purchase.invoiced", func(_ context.Context, i Invoiced) error {
				if i.Purchase == purchase && len(invoiced) == 0 { // a plain handler may run twice
					invoiced <- struct{}{}
				}
				return nil
			}),
		},
	})
	if err != nil {
		return err
	}
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(ctx)) }()

	if err := s.buy(ctx, bus, Purchase{ID: purchase, Customer: "Ada", Lines: []Line{{"lamp", 4900}, {"bulb", 300}}}); err != nil {
		return err
	}
	<-invoiced
	invoices, err := s.queries.ListInvoices(ctx, purchase)
	for _, i := range invoices {
		_, _ = fmt.Fprintf(out, "invoice %d: %d cents\n", i.Number, i.Cents)
	}
	return err
}

func main() {
	dsn := cmp.Or(os.Getenv("DATABASE_URL"), "postgres://postgres@127.0.0.1:5432/postgres?sslmode=disable")
	if err := run(context.Background(), dsn, os.Stdout); err != nil {
		log.Fatal(err)
	}
}
