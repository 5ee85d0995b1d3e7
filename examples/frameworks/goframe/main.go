// Command goframe is a service on GoFrame that credits each deposit exactly once. The glue is in gocap.go.
//
//	go -C examples/frameworks/goframe run .
//	curl --json '{"id":"d1","cents":10}' localhost:8080/accounts/checking/deposits
//	curl localhost:8080/accounts/checking
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/gogf/gf/v2/frame/g"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/transport/memqueue"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	store, err := demo.Open(g.Cfg().MustGet(ctx, "store").String())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	b := &bank{}
	opts := cap.Options{Storage: store, Transport: memqueue.New(memqueue.Config{}), Subscriptions: b.subscriptions()}
	if err := opts.Load(g.Cfg().MustGet(ctx, "cap").Map()); err != nil {
		return err
	}
	if b.bus, err = cap.New(opts); err != nil {
		return err
	}
	if err := register(&smallDriver{}, b.bus, store); err != nil {
		return err
	}
	board, err := dashboard.New(dashboard.Config{Bus: b.bus, Authorizer: demo.Login()})
	if err != nil {
		return err
	}
	defer board.Close()

	server := g.Server()
	server.BindHandler("POST:/accounts/:account/deposits", b.postDeposit)
	server.BindHandler("GET:/accounts/:account", b.getBalance)
	mount(server, b.bus, board)
	return serve(ctx, b.bus, server)
}
