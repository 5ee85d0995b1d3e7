// Command modules runs the three modules of package shop on one bus, without a broker, and follows an
// order through them. DATABASE_URL names the PostgreSQL database. See docs/modules.md.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/modules/shop"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/transport/memqueue"
)

func main() {
	dsn := cmp.Or(os.Getenv("DATABASE_URL"), "postgres://postgres@127.0.0.1:5432/postgres?sslmode=disable")
	if err := run(context.Background(), dsn, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dsn string, out io.Writer) (err error) {
	store, err := postgres.Open(dsn, postgres.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	db := store.ContextSQLDB()
	subs, err := shop.Assemble(ctx, db, shop.Orders, shop.Billing, shop.Shipping)
	if err != nil {
		return err
	}
	bus, err := cap.New(cap.Options{Storage: store, Transport: memqueue.New(memqueue.Config{}), DefaultGroupName: "shop", Subscriptions: subs})
	if err != nil {
		return err
	}
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(ctx)) }()

	order := shop.Order{ID: cap.NewID(), Cents: 4900}
	if err := shop.PlaceOrder(ctx, bus, db, order); err != nil {
		return err
	}
	cents, err := awaitRelease(ctx, db, order.ID)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "%d cents are paid, and the parcel is released\n", cents)
	return err
}

// awaitRelease reads the tables of two modules, which only this demonstration does.
func awaitRelease(ctx context.Context, db *sql.DB, id string) (paidCents int, _ error) {
	const query = `SELECT paid_cents FROM orders.orders JOIN shipping.parcels ON order_id = id WHERE id = $1 AND paid_cents > 0 AND released`
	for {
		if err := db.QueryRowContext(ctx, query, id).Scan(&paidCents); !errors.Is(err, sql.ErrNoRows) {
			return paidCents, err
		}
		time.Sleep(20 * time.Millisecond)
	}
}
