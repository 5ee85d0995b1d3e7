//go:build !capnofx

package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"net"
	"net/http"
	"time"

	"go.uber.org/fx"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/examples/layered/bank"
)

func routes(bus *cap.Bus, transfers *bank.Transfers, accounts *bank.Accounts) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /transfers", withTransfer(func(ctx context.Context, t bank.Transfer) error {
		return bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return transfers.Make(ctx, t) })
	}))
	mux.Handle("POST /requests", withTransfer(func(ctx context.Context, t bank.Transfer) error {
		return bus.Publish(ctx, cap.NoTx, "transfer.requested", t) // as another service would
	}))
	mux.HandleFunc("GET /accounts", func(w http.ResponseWriter, r *http.Request) {
		all, err := accounts.All(r.Context()) // without a transaction, it runs on the pool
		if err == nil {
			err = json.NewEncoder(w).Encode(all)
		}
		report(w, err)
	})
	return mux
}

func withTransfer(f func(context.Context, bank.Transfer) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var t bank.Transfer
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096)).Decode(&t); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		report(w, f(r.Context(), t))
	}
}

func report(w http.ResponseWriter, err error) {
	switch {
	case errors.Is(err, bank.ErrRefused):
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
	case err != nil:
		log.Println(err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	}
}

type address string

func serve(lc fx.Lifecycle, listen address, handler http.Handler) {
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	lc.Append(fx.StartStopHook(func() error {
		listener, err := net.Listen("tcp", string(listen))
		if err == nil {
			go func() { log.Println(server.Serve(listener)) }()
		}
		return err
	}, server.Shutdown))
}
