package main

import (
	"net/http"
	"strings"

	"github.com/gogf/gf/v2/net/ghttp"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/caphealth"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/examples/frameworks/internal/demo"
)

// mount adds the probes and the dashboard.
func mount(server *ghttp.Server, bus *cap.Bus, board *dashboard.Dashboard) {
	server.BindHandler("GET:/health/:probe", ghttp.WrapH(caphealth.Handler(bus)))
	server.BindHandler("/dashboard/*page", func(r *ghttp.Request) {
		// GoFrame removes the final slash, without which the dashboard would redirect for ever.
		r.URL.Path, _, _ = strings.Cut(r.RequestURI, "?")
		board.ServeHTTP(r.Response.Writer, r.Request)
	})
}

func (b *bank) postDeposit(r *ghttp.Request) {
	var d demo.Deposit
	if err := r.Parse(&d); err != nil {
		r.Response.WriteStatusExit(http.StatusBadRequest, err.Error())
	}
	d.Account = r.GetRouter("account").String()
	if err := b.deposit(r.Context(), d); err != nil {
		r.Response.WriteStatusExit(demo.Status(err), err.Error())
	}
	r.Response.WriteHeader(http.StatusCreated)
	r.Response.WriteJson(d)
}

func (b *bank) getBalance(r *ghttp.Request) {
	cents, err := b.balance(r.Context(), r.GetRouter("account").String())
	if err != nil {
		r.Response.WriteStatusExit(demo.Status(err), err.Error())
	}
	r.Response.WriteJson(cents)
}
