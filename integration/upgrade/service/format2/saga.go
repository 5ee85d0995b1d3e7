package format2

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
)

// transfer is the data of a saga. Words in its id choose what happens:
//
//	refused        the credit is refused
//	timeout        the credit has a short timeout
//	STEP-retrying  that handler fails on a Faulty instance; STEP is debit, credit, refund or confirm
//	STEP-failed    it fails permanently there
type transfer struct {
	ID      string
	Receipt string
}

// SagaName returns the name of the definition for a saga's id.
func SagaName(id string) string {
	if strings.Contains(id, "timeout") {
		return "impatient"
	}
	return "transfer"
}

func definition(name string) saga.Definition[transfer] {
	whole := func(t transfer) transfer { return t }
	timeout := time.Hour
	if name == "impatient" {
		timeout = time.Second
	}
	return saga.Definition[transfer]{Name: name, Steps: []saga.Step[transfer]{
		{
			Name:       "debit",
			Action:     saga.Call("debit", whole, func(t *transfer, receipt string) { t.Receipt = receipt }),
			Compensate: saga.Send("refund", whole),
			Confirm:    saga.Send("confirm", whole),
			Timeout:    time.Hour,
		},
		{Name: "credit", Action: saga.Send("credit", whole), Timeout: timeout},
	}}
}

// Subscriptions implements service.Features.
func (f Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	coordinator, group := subscribe.Group("coordinator"), subscribe.Group("participants")
	groups := f.Format1.Subscriptions(c, db)
	groups["coordinator"] = []subscribe.Subscription{definition("transfer").Coordinator(coordinator), definition("impatient").Coordinator(coordinator)}
	groups["participants"] = []subscribe.Subscription{
		saga.ParticipantWithResult("debit", func(ctx context.Context, t transfer) (string, error) {
			return receipt(t), handler(c, db, "debit")(ctx, t)
		}, group),
		saga.Participant("credit", handler(c, db, "credit"), group),
		saga.Participant("refund", handler(c, db, "refund"), group),
		saga.Participant("confirm", handler(c, db, "confirm"), group),
	}
	return groups
}

func receipt(t transfer) string { return "receipt of " + t.ID }

// handler writes an effect named "ID: STEP", or "ID: STEP without a receipt" if the saga's
// data or the participant's marker has lost the debit's result.
func handler(c service.Config, db service.Database, step string) func(context.Context, transfer) error {
	return func(ctx context.Context, t transfer) error {
		injected := errors.New("injected fault")
		switch {
		case step == "credit" && strings.Contains(t.ID, "refused"):
			return saga.Refuse("no such account")
		case c.Faulty && strings.Contains(t.ID, step+"-retrying"):
			return injected
		case c.Faulty && strings.Contains(t.ID, step+"-failed"):
			return subscribe.Reject(injected)
		}
		intact := step == "debit" || t.Receipt == receipt(t)
		if step == "refund" || step == "confirm" {
			stored, err := saga.ActionResult[string](ctx)
			intact = intact && err == nil && stored == receipt(t)
		}
		effect := service.Effect{Name: t.ID + ": " + step, Instance: c.Instance}
		if !intact {
			effect.Name += " without a receipt"
		}
		return db.Record(ctx, effect)
	}
}
