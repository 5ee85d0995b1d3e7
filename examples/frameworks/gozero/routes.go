package main

import (
	"net/http"

	"github.com/zeromicro/go-zero/rest"
	"github.com/zeromicro/go-zero/rest/httpx"
	"github.com/zeromicro/go-zero/rest/pathvar"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
)

// mount serves the probes and the dashboard in front of go-zero's router, which has no routes for a prefix.
func mount(bus *cap.Bus, board *dashboard.Dashboard) rest.StartOption {
	return func(server *http.Server) {
		mux := http.NewServeMux()
		mux.Handle("/health/", caphealth.Handler(bus))
		mux.Handle("/dashboard/", board)
		mux.Handle("/", server.Handler)
		server.Handler = mux
	}
}

func (b *bank) postDeposit(w http.ResponseWriter, r *http.Request) {
	var request struct {
		ID      string `json:"id"`
		Account string `path:"account"`
		Cents   int    `json:"cents"`
	}
	if err := httpx.Parse(r, &request); err != nil {
		httpx.ErrorCtx(r.Context(), w, err)
		return
	}
	d := demo.Deposit(request)
	if err := b.deposit(r.Context(), d); err != nil {
		http.Error(w, err.Error(), demo.Status(err))
		return
	}
	httpx.WriteJsonCtx(r.Context(), w, http.StatusCreated, d)
}

func (b *bank) getBalance(w http.ResponseWriter, r *http.Request) {
	cents, err := balance(r.Context(), b.conn, pathvar.Vars(r)["account"])
	if err != nil {
		http.Error(w, err.Error(), demo.Status(err))
		return
	}
	httpx.OkJsonCtx(r.Context(), w, cents)
}
