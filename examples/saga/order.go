package main

import (
	"time"

	"github.com/capbus/gocap/saga"
)

// Order is the saga's data. Steps read it and add their results.
type Order struct {
	ID, Card, Warehouse string
}

func checkout() saga.Definition[Order] {
	id := func(o Order) string { return o.ID }
	return saga.Definition[Order]{Name: "checkout", Steps: []saga.Step[Order]{
		{
			Name:       "order", // the caller of Start has created it, so the step has no action
			Compensate: saga.Send("order.reject", id),
		},
		{
			Name:       "stock",
			Action:     saga.Call("stock.reserve", id, func(o *Order, warehouse string) { o.Warehouse = warehouse }),
			Compensate: saga.Send("stock.release", id),
		},
		{
			Name:       "payment",
			Action:     saga.Send("payment.charge", func(o Order) Order { return o }),
			Compensate: saga.Send("payment.refund", id),
			Timeout:    2 * time.Second,
			// The gateway may charge although its answer is lost.
			AlwaysCompensate: true,
		},
		{
			Name:   "shipping",
			Action: saga.Send("stock.ship", func(o Order) string { return o.Warehouse }),
			// A parcel cannot be called back, so the approval is retried until it succeeds.
			PointOfNoReturn: true,
		},
		{
			Name:   "approval", // an ordinary participant, in the coordinator's own service
			Action: saga.Send("order.approve", id),
		},
	}}
}
