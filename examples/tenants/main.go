// Command tenants shows a flood and an outage in the dashboard. One tenant requests 10,000 reports,
// and the others still get theirs at once. The mail provider is down for the first minute, so a
// circuit breaker opens, and closes again by itself. shop.go has the service.
//
//	go run ./examples/tenants
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"time"

	"github.com/capbus/gocap/dashboard"
)

func main() {
	addr := flag.String("addr", "127.0.0.1:8080", "the address of the dashboard")
	flag.Parse()
	if err := run(context.Background(), *addr); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addr string) (err error) {
	out := log.New(os.Stdout, "", log.Ltime)
	bus, err := newBus(time.Minute, func(tenant string, waited time.Duration) {
		out.Printf("%s got its report after %s", tenant, waited.Round(time.Millisecond))
	})
	if err != nil {
		return err
	}
	board, err := dashboard.New(dashboard.Config{Bus: bus, Title: "tenants", Authorizer: dashboard.AuthorizerFunc(localUser)})
	if err != nil {
		return err
	}
	if err := bus.Start(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bus.Stop(ctx)) }()

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	out.Printf("the dashboard is at http://%s/", listener.Addr())
	running, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	server, ended := &http.Server{Handler: board, ReadHeaderTimeout: 5 * time.Second}, make(chan error, 1)
	go func() { ended <- errors.Join(sendRequests(running, bus, 10000), server.Close()) }()
	if err = server.Serve(listener); errors.Is(err, http.ErrServerClosed) {
		err = nil
	}
	stop()
	return errors.Join(err, <-ended)
}

// localUser admits everyone on this machine. A real service checks a login: behind a proxy, every
// request can look local.
func localUser(r *http.Request) dashboard.User {
	for _, address := range []string{r.RemoteAddr, r.Host} {
		if host := (&url.URL{Host: address}).Hostname(); host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return dashboard.User{}
		}
	}
	return dashboard.User{Name: "local", Role: dashboard.Operator}
}
