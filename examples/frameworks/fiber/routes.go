package main

import (
	"github.com/gofiber/fiber/v3"

	"github.com/capbus/gocap/examples/frameworks/internal/demo"
)

// postDeposit passes on c.Context(), never c itself, and answers only after the commit.
func (b *bank) postDeposit(c fiber.Ctx) error {
	var d demo.Deposit
	if err := c.Bind().Body(&d); err != nil {
		return fiber.NewError(fiber.StatusBadRequest, err.Error())
	}
	d.Account = c.Params("account") // Fiber reuses this memory, and gocap copies what it keeps
	if err := b.deposit(c.Context(), d); err != nil {
		return fiber.NewError(demo.Status(err), err.Error())
	}
	return c.Status(fiber.StatusCreated).JSON(d)
}

func (b *bank) getBalance(c fiber.Ctx) error {
	cents, err := b.balance(c.Context(), c.Params("account"))
	if err != nil {
		return fiber.NewError(demo.Status(err), err.Error())
	}
	return c.JSON(cents)
}
