package main

import (
	"net/http"

	khttp "github.com/go-kratos/kratos/v3/transport/http"

	"github.com/capbus/gocap/examples/frameworks/internal/demo"
)

func (b *bank) postDeposit(c khttp.Context) error {
	var d demo.Deposit
	if err := c.Bind(&d); err != nil {
		return err
	}
	d.Account = c.Vars().Get("account")
	if err := b.deposit(c.Request().Context(), d); err != nil {
		return c.String(demo.Status(err), err.Error())
	}
	return c.JSON(http.StatusCreated, d)
}

func (b *bank) getBalance(c khttp.Context) error {
	cents, err := b.balance(c.Request().Context(), c.Vars().Get("account"))
	if err != nil {
		return c.String(demo.Status(err), err.Error())
	}
	return c.JSON(http.StatusOK, cents)
}
