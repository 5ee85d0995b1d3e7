// Command gozero is a service on go-zero that credits each deposit exactly once. The glue is in gocap.go.
//
//	go -C examples/frameworks/gozero run .
//	curl --json '{"id":"d1","cents":10}' localhost:8080/accounts/checking/deposits
//	curl localhost:8080/accounts/checking
package main

import (
	"context"
	"errors"
	"log"
	"net/http"

	"github.com/alicebob/miniredis/v2"
	"github.com/zeromicro/go-zero/core/conf"
	"github.com/zeromicro/go-zero/core/stores/cache"
	"github.com/zeromicro/go-zero/core/stores/redis"
	"github.com/zeromicro/go-zero/core/stores/sqlc"
	"github.com/zeromicro/go-zero/core/syncx"
	"github.com/zeromicro/go-zero/rest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
	"github.com/capbus/gocap/transport/memqueue"
)

type configuration struct {
	rest.RestConf

	Database string
	Cache    cache.CacheConf `json:",optional"`
	Cap      cap.Settings
}

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) (err error) {
	var c configuration
	if err := conf.Load("config.yaml", &c); err != nil {
		return err
	}
	if len(c.Cache) == 0 {
		simulator, err := miniredis.Run()
		if err != nil {
			return err
		}
		defer simulator.Close()
		c.Cache = cache.CacheConf{{Host: simulator.Addr(), Type: redis.NodeType, NonBlock: true, Weight: 100}}
	}
	store, err := demo.Open(c.Database)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	b := &bank{}
	opts := cap.Options{Storage: store, Transport: memqueue.New(memqueue.Config{}), Subscriptions: b.subscriptions()}
	if err := opts.Load(c.Cap); err != nil {
		return err
	}
	if b.bus, err = cap.New(opts); err != nil {
		return err
	}
	rows := cache.New(c.Cache, syncx.NewSingleFlight(), cache.NewStat("bank"), sqlc.ErrNotFound)
	b.conn = sqlc.NewConnWithCache(newConn(b.bus, store.ContextSQLDB()), txCache{rows})
	board, err := dashboard.New(dashboard.Config{Bus: b.bus, Authorizer: demo.Login()})
	if err != nil {
		return err
	}
	defer board.Close()

	allowStop(&c.RestConf, b.bus)
	server, err := rest.NewServer(c.RestConf)
	if err != nil {
		return err
	}
	defer server.Stop()
	server.AddRoutes([]rest.Route{
		{Method: http.MethodPost, Path: "/accounts/:account/deposits", Handler: b.postDeposit},
		{Method: http.MethodGet, Path: "/accounts/:account", Handler: b.getBalance},
	})
	if err := b.bus.Start(ctx); err != nil {
		return err
	}
	server.StartWithOpts(mount(b.bus, board)) // it returns after a signal, once the requests have finished
	return b.bus.Stop(ctx)
}
