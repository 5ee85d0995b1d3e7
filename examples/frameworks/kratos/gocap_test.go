package main

import (
	"context"
	"errors"
	"testing"

	"github.com/go-kratos/kratos/v3"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/frameworks/internal/servicetest"
	"github.com/capbus/gocap/transport/memqueue"
)

// busyServer ends the application, and stops like an HTTP server whose request outlasts kratos.StopTimeout.
type busyServer struct{ quit context.CancelFunc }

func (s busyServer) Start(context.Context) error {
	s.quit()
	return nil
}

func (busyServer) Stop(context.Context) error { return context.DeadlineExceeded }

func TestBusStopsAfterAServerFailsToStop(t *testing.T) {
	t.Parallel()
	db := servicetest.NewDatabase(t, "sqlite")
	bus, err := cap.New(cap.Options{Storage: db.Store, Transport: memqueue.New(memqueue.Config{})})
	servicetest.Must(t, err)
	defer func() { servicetest.Must(t, bus.Stop(t.Context())) }()
	ctx, quit := context.WithCancel(t.Context())
	defer quit()

	err = serve(ctx, bus, kratos.New(kratos.Context(ctx), kratos.Server(busyServer{quit})))
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the server's error", err)
	}
	if err := bus.Start(t.Context()); err != nil {
		t.Errorf("the bus has not stopped: %v", err)
	}
}
