// Command kratos is a service on Kratos that credits each deposit exactly once. The glue is in gocap.go.
//
//	go -C examples/frameworks/kratos run .
//	curl --json '{"id":"d1","cents":10}' localhost:8080/accounts/checking/deposits
//	curl localhost:8080/accounts/checking
package main

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/go-kratos/kratos/v3"
	"github.com/go-kratos/kratos/v3/config"
	"github.com/go-kratos/kratos/v3/config/file"
	khttp "github.com/go-kratos/kratos/v3/transport/http"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/transport/memqueue"
)

type configuration struct {
	Listen   string
	Database string
	Cap      cap.Settings // decoding into cap.Options would ignore the keys
}

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	source := config.New(config.WithSource(file.NewSource("config.yaml")))
	defer func() { err = errors.Join(err, source.Close()) }()
	if err := source.Load(); err != nil {
		return err
	}
	var c configuration
	if err := source.Scan(&c); err != nil {
		return err
	}
	store, err := demo.Open(c.Database)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	b := &bank{Data{db: store.ContextDB()}}
	opts := cap.Options{Storage: store, Transport: memqueue.New(memqueue.Config{}), Subscriptions: b.subscriptions()}
	if err := opts.Load(c.Cap); err != nil {
		return err
	}
	if b.bus, err = cap.New(opts); err != nil {
		return err
	}
	board, err := dashboard.New(dashboard.Config{Bus: b.bus, Authorizer: demo.Login()})
	if err != nil {
		return err
	}
	defer board.Close()

	server := khttp.NewServer(khttp.Address(c.Listen), khttp.Timeout(30*time.Second), khttp.Filter(mount(b.bus, board)))
	routes := server.Route("/accounts")
	routes.POST("/{account}/deposits", b.postDeposit)
	routes.GET("/{account}", b.getBalance)
	return serve(ctx, b.bus, kratos.New(kratos.Name("bank"), kratos.Context(ctx), kratos.Server(server), kratos.StopTimeout(30*time.Second)))
}
