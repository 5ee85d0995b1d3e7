package main

import (
	"context"
	"net/http"

	"github.com/go-kratos/kratos/v2"
	khttp "github.com/go-kratos/kratos/v2/transport/http"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/dashboard"
)

// Data is the data layer's access to the database.
type Data struct {
	bus *cap.Bus
	db  *gorm.DB // from Store.ContextDB
}

// DB returns a handle whose statements run in the transaction of ctx: that of InTx, or that of a handler.
func (d *Data) DB(ctx context.Context) *gorm.DB { return d.db.WithContext(ctx) }

// InTx runs fn in the transaction of ctx, or else in a new one.
func (d *Data) InTx(ctx context.Context, fn func(ctx context.Context) error) error {
	return d.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return fn(ctx) })
}

// newApp starts the bus before the servers, and stops it after them. As one of the servers, it would stop
// while requests still publish.
func newApp(bus *cap.Bus, opts ...kratos.Option) *kratos.App {
	stop := func(ctx context.Context) error {
		return bus.Stop(context.WithoutCancel(ctx)) // Kratos has cancelled ctx by now
	}
	return kratos.New(append(opts, kratos.BeforeStart(bus.Start), kratos.AfterStop(stop))...)
}

// mount serves the probes and the dashboard in front of the router, whose timeout would end long searches.
func mount(bus *cap.Bus, board *dashboard.Dashboard) khttp.FilterFunc {
	return func(router http.Handler) http.Handler {
		mux := http.NewServeMux()
		mux.Handle("/health/", caphealth.Handler(bus))
		mux.Handle("/dashboard/", board)
		mux.Handle("/", router)
		return mux
	}
}
