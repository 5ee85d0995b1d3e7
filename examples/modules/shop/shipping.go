package shop

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/subscribe"
)

// Shipping is the Module that packs a parcel for each order, and releases it after the payment.
func Shipping(ctx context.Context, db *sql.DB) ([]subscribe.Subscription, error) {
	_, err := db.ExecContext(ctx, `CREATE SCHEMA IF NOT EXISTS shipping;
		CREATE TABLE IF NOT EXISTS shipping.parcels (order_id text NOT NULL, released boolean NOT NULL DEFAULT false)`)
	pack := func(ctx context.Context, o Order) error {
		_, err := db.ExecContext(ctx, `INSERT INTO shipping.parcels (order_id) VALUES ($1)`, o.ID)
		return err
	}
	release := func(ctx context.Context, o Order) error {
		result, err := db.ExecContext(ctx, `UPDATE shipping.parcels SET released = true WHERE order_id = $1`, o.ID)
		if err != nil {
			return err
		}
		parcels, err := result.RowsAffected()
		if err == nil && parcels == 0 {
			// Once Billing is a service of its own, its order.paid can overtake order.placed. The error causes a retry.
			return fmt.Errorf("order %s has no parcel yet", o.ID)
		}
		return err
	}
	group := subscribe.Group("shipping")
	return []subscribe.Subscription{subscribe.To("order.placed", pack, group), subscribe.To("order.paid", release, group)}, err
}
