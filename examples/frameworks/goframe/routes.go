package main

import (
	"net/http"

	"github.com/gogf/gf/v2/net/ghttp"

	"github.com/capbus/gocap/examples/frameworks/internal/demo"
)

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
