package main

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/gin-gonic/gin"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/dashboard"
)

// mount adds the probes and the dashboard.
func mount(router gin.IRoutes, bus *cap.Bus, board *dashboard.Dashboard) {
	router.GET("/health/:probe", gin.WrapH(caphealth.Handler(bus)))
	router.Any("/dashboard/*page", gin.WrapH(board))
}

// serve runs until ctx ends. The bus stops after the server, so that it sends the messages of the last requests.
func serve(ctx context.Context, bus *cap.Bus, server *http.Server) (err error) {
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(context.WithoutCancel(ctx))) }()

	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	return server.Shutdown(grace)
}
