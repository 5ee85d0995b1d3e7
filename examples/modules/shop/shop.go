// Package shop has three modules that know each other only by their messages. Each has a group and a
// PostgreSQL schema of its own. In a larger program, each would also be a package.
package shop

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/subscribe"
)

// Order is the body of the topics order.placed and order.paid. Its id is their key.
type Order struct {
	ID    string
	Cents int
}

// A Module creates its tables, and returns its subscriptions. db must be a store's ContextSQLDB, so that the
// module's writes join the transaction of their context. A module is the same in the shop and in its own service.
type Module func(ctx context.Context, db *sql.DB) ([]subscribe.Subscription, error)

// Assemble returns the subscriptions of several modules, for one bus.
func Assemble(ctx context.Context, db *sql.DB, modules ...Module) (all []subscribe.Subscription, _ error) {
	for _, module := range modules {
		subs, err := module(ctx, db)
		if err != nil {
			return nil, err
		}
		all = append(all, subs...)
	}
	return all, nil
}
