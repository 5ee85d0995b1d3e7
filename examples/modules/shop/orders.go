package shop

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// Orders is the Module that keeps the orders, and notes their payments.
func Orders(ctx context.Context, db *sql.DB) ([]subscribe.Subscription, error) {
	_, err := db.ExecContext(ctx, `CREATE SCHEMA IF NOT EXISTS orders;
		CREATE TABLE IF NOT EXISTS orders.orders (id text PRIMARY KEY, paid_cents integer NOT NULL DEFAULT 0)`)
	notePayment := func(ctx context.Context, o Order) error {
		_, err := db.ExecContext(ctx, `UPDATE orders.orders SET paid_cents = paid_cents + $1 WHERE id = $2`, o.Cents, o.ID)
		return err
	}
	return []subscribe.Subscription{subscribe.To("order.paid", notePayment, subscribe.Group("orders"))}, err
}

// PlaceOrder stores an order of the module Orders and its message in one transaction.
func PlaceOrder(ctx context.Context, bus *cap.Bus, db *sql.DB, o Order) error {
	return bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		if _, err := db.ExecContext(ctx, `INSERT INTO orders.orders (id) VALUES ($1)`, o.ID); err != nil {
			return err
		}
		return bus.Publish(ctx, tx, "order.placed", o, cap.WithKey(o.ID))
	})
}
