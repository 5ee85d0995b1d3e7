// Command jobs runs background jobs without a broker, as docs/background-jobs.md describes. Clients
// request exports over HTTP, follow their progress, and can cancel them.
//
//	go run ./examples/jobs
//	curl -X POST -H 'Idempotency-Key: first' 'localhost:8080/users/ann/exports?pages=20'
//	curl -X POST -H 'Idempotency-Key: second' 'localhost:8080/users/ann/exports?pages=2&urgent'
//	curl localhost:8080/exports/ID
//	curl -X DELETE localhost:8080/exports/ID
//
// To run the API beside worker processes, start one process with -role api, and then any number with -role worker.
// They share a SQLite file, so that the example needs no server.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func main() {
	role := flag.String("role", "both", "api, worker or both")
	path := flag.String("db", "jobs.db", "the SQLite file")
	address := flag.String("listen", "localhost:8080", "the address of the API")
	flag.Parse()
	if err := run(*role, *path, *address); err != nil {
		log.Fatal(err)
	}
}

func run(role, path, address string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	store, err := openStore(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	var bus *cap.Bus
	switch role {
	case "api":
		bus, err = startBus(ctx, store)
	case "worker", "both":
		bus, err = startWorkers(ctx, store, renderSlowly)
	default:
		err = fmt.Errorf("the role %q is not api, worker or both", role)
	}
	if err != nil {
		return err
	}
	if role == "worker" {
		<-ctx.Done()
	} else {
		err = serve(ctx, address, routes(Exports{db: store.ContextDB(), bus: bus}))
	}
	return errors.Join(err, bus.Stop(context.WithoutCancel(ctx)))
}

func openStore(path string) (*gormstore.Store, error) {
	store, err := sqlite.Open(path, sqlite.Config{})
	if err != nil {
		return nil, err
	}
	if err := store.DB().AutoMigrate(&Export{}); err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

// startBus starts the bus of any process. Without subscriptions, it leaves its jobs to the workers.
func startBus(ctx context.Context, store *gormstore.Store, subs ...subscribe.Subscription) (*cap.Bus, error) {
	bus, err := cap.New(cap.Options{
		Storage:          store,
		Transport:        memqueue.New(memqueue.Config{}),
		Subscriptions:    subs,
		Registry:         &subscribe.Registry{},
		DefaultGroupName: "jobs",
		PollInterval:     100 * time.Millisecond, // on SQLite, how soon a worker finds the jobs of an API process
	})
	if err != nil {
		return nil, err
	}
	return bus, bus.Start(ctx)
}

func startWorkers(ctx context.Context, store *gormstore.Store, render renderFunc) (*cap.Bus, error) {
	return startBus(ctx, store, Exporter{db: store.ContextDB(), render: render}.Subscriptions()...)
}

// serve returns when ctx has ended and the running requests have finished.
func serve(ctx context.Context, address string, handler http.Handler) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	log.Println("listening on", listener.Addr())
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return server.Shutdown(grace)
}

// renderSlowly stands for the real work.
func renderSlowly(ctx context.Context, page int) (string, error) {
	select {
	case <-time.After(time.Second):
		return fmt.Sprintf("[page %d]", page), nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}
