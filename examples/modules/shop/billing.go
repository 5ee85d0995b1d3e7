package shop

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

// Billing is the Module that charges each order.
func Billing(ctx context.Context, db *sql.DB) ([]subscribe.Subscription, error) {
	_, err := db.ExecContext(ctx, `CREATE SCHEMA IF NOT EXISTS billing;
		CREATE TABLE IF NOT EXISTS billing.charges (order_id text NOT NULL, cents integer NOT NULL)`)
	charge := func(ctx context.Context, o Order) error {
		if _, err := db.ExecContext(ctx, `INSERT INTO billing.charges VALUES ($1, $2)`, o.ID, o.Cents); err != nil {
			return err
		}
		return cap.Publish(ctx, nil, "order.paid", o, cap.WithKey(o.ID))
	}
	return []subscribe.Subscription{subscribe.To("order.placed", charge, subscribe.Group("billing"))}, err
}
