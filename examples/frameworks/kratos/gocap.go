package main

import (
	"context"
	"errors"
	"net/http"

	"github.com/go-kratos/kratos/v3"
	khttp "github.com/go-kratos/kratos/v3/transport/http"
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

// serve starts the bus before the servers, and stops it after them. As one of the servers, it would stop while
// requests still publish. An AfterStop hook is not enough, because Kratos skips it after a server's error.
func serve(ctx context.Context, bus *cap.Bus, app *kratos.App) (err error) {
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(context.WithoutCancel(ctx))) }()

	return app.Run()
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
