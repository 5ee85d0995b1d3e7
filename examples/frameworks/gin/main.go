// Command gin is a service on gin that credits each deposit exactly once. The glue is in gocap.go.
//
//	go -C examples/frameworks/gin run .
//	curl --json '{"id":"d1","cents":10}' localhost:8080/accounts/checking/deposits
//	curl localhost:8080/accounts/checking
package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/gin-gonic/gin"
	"go.yaml.in/yaml/v4"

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
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	text, err := os.ReadFile("config.yaml")
	if err != nil {
		return err
	}
	var c configuration
	if err := yaml.Unmarshal(text, &c); err != nil {
		return err
	}
	store, err := demo.Open(c.Database)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	b := &bank{db: store.ContextDB()}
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

	router := gin.Default()
	router.POST("/accounts/:account/deposits", b.postDeposit)
	router.GET("/accounts/:account", b.getBalance)
	mount(router, b.bus, board)
	return serve(ctx, b.bus, &http.Server{Addr: c.Listen, Handler: router, ReadHeaderTimeout: 10 * time.Second})
}
