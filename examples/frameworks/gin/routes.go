package main

import (
	"net/http"

	"github.com/gin-gonic/gin"

	"github.com/capbus/gocap/examples/frameworks/internal/demo"
)

// postDeposit passes on the request's context, never c, and answers only after the commit.
func (b *bank) postDeposit(c *gin.Context) {
	var d demo.Deposit
	if err := c.ShouldBindJSON(&d); err != nil {
		c.String(http.StatusBadRequest, "%v", err)
		return
	}
	d.Account = c.Param("account")
	if err := b.deposit(c.Request.Context(), d); err != nil {
		c.String(demo.Status(err), "%v", err)
		return
	}
	c.JSON(http.StatusCreated, d)
}

func (b *bank) getBalance(c *gin.Context) {
	cents, err := b.balance(c.Request.Context(), c.Param("account"))
	if err != nil {
		c.String(demo.Status(err), "%v", err)
		return
	}
	c.JSON(http.StatusOK, cents)
}
