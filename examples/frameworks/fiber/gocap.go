package main

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/adaptor"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/dashboard"
)

// mount adds the probes and the dashboard.
func mount(router fiber.Router, bus *cap.Bus, board *dashboard.Dashboard) {
	router.Get("/health/:probe", adapt(caphealth.Handler(bus)))
	router.All("/dashboard/*", adapt(board))
}

// adapt gives h the context of c.Context(). Fiber reuses the adaptor's own context for the next request, while a bulk
// change of the dashboard may still be running with it.
func adapt(h http.Handler) fiber.Handler {
	return func(c fiber.Ctx) error {
		ctx := c.Context()
		return adaptor.HTTPHandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			h.ServeHTTP(w, r.WithContext(ctx))
		})(c)
	}
}

// serve runs until ctx ends. The bus stops after the server, so that it sends the messages of the last requests.
func serve(ctx context.Context, bus *cap.Bus, app *fiber.App, address string) (err error) {
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(context.WithoutCancel(ctx))) }()

	failed := make(chan error, 1)
	go func() { failed <- app.Listen(address) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	return app.ShutdownWithContext(grace)
}
