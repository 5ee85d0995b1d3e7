package dashboard

import (
	"context"
	"slices"

	"github.com/capbus/gocap/operator"
)

// outcomes shows what becomes of messages that were queued again. It counts all unfinished and failed
// messages of their subscriptions, because nothing marks the changed ones.
type outcomes struct {
	counting

	Rows []outcomeRow
}

// outcomeRow covers the outbox if it has no Group, and a whole group if it has no Subscriber.
type outcomeRow struct {
	operator.SubscriptionID

	Box                       string
	Waiting, Retrying, Failed operator.Amount
}

func (row outcomeRow) empty() bool { return row.Waiting.Count+row.Retrying.Count+row.Failed.Count == 0 }

// outcomes has a row for what the parameters box, group and subscriber name. If they name no single
// subscription, it has one for each that they allow and that has messages.
func (d *Dashboard) outcomes(ctx context.Context, r *request) *outcomes {
	census, counted := d.census(ctx, r, r.service)
	out := &outcomes{counting: counted}
	if census == nil {
		return out
	}
	add := func(box operator.Box, id operator.SubscriptionID) {
		out.Rows = append(out.Rows, outcomeRow{
			SubscriptionID: id, Box: box.String(),
			Waiting: census.Count(box, id, operator.Scheduled), Retrying: census.Count(box, id, operator.Retrying), Failed: census.Count(box, id, operator.Failed),
		})
	}
	named := r.subscription()
	if named.Group != "" && named.Subscriber != "" {
		add(operator.Received, named)
		return out
	}
	box := r.Form.Get("box")
	if box != operator.Received.String() && named == (operator.SubscriptionID{}) {
		add(operator.Published, named)
	}
	for _, id := range census.Subscriptions() {
		selected := (named.Group == "" || named.Group == id.Group) && (named.Subscriber == "" || named.Subscriber == id.Subscriber)
		if selected && box != operator.Published.String() {
			add(operator.Received, id)
		}
	}
	out.Rows = slices.DeleteFunc(out.Rows, outcomeRow.empty)
	return out
}
