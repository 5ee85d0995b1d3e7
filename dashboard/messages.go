package dashboard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

const (
	pageSize       = 50
	parkedPageSize = 20
)

type messagesPage struct {
	Table     table
	Box, Next string
	Oldest    bool // first
	// Filtered means that the filter does not match every message.
	Filtered bool
	// Bounded means that the scan ended before the page was full.
	Bounded bool
	BackTo  time.Time // set with Bounded
	Known   operator.KnownNames

	states []operator.State // of the filter
	paged  bool             // other pages may have matches too
}

// OffersAll reports whether an action on all matches would change one of the listed messages, or may change one on another page.
func (p messagesPage) OffersAll(a operator.Action) bool {
	mayOffer := func(s operator.State) bool {
		sample := &operator.Message{State: s, DueAt: time.Now().Add(time.Hour)}
		return (len(p.states) == 0 || slices.Contains(p.states, s)) && offers(sample, a)
	}
	all := []operator.State{operator.Scheduled, operator.Delayed, operator.Retrying, operator.Failed, operator.Succeeded}
	return p.Table.Offers(a) || p.paged && slices.ContainsFunc(all, mayOffer)
}

func (d *Dashboard) messages(ctx context.Context, r *request) error {
	f, err := parseFilter(r.Form, "after", "order")
	oldest := r.Form.Get("order") == "oldest"
	if err == nil && !oldest && r.Form.Get("order") != "" {
		err = badRequest(`order must be "oldest", or empty`)
	}
	op, _ := r.service.scanner(ctx, r)
	var l operator.Listing
	if err == nil {
		l, err = op.List(ctx, f, operator.Page{Limit: pageSize, After: r.Form.Get("after"), Oldest: oldest})
		op.MarkSubscriptionGone(ctx, l.Messages...)
	}
	if r.noteMistake(err) {
		return render(d, r, "messages", messagesPage{Box: cmp.Or(r.Form.Get("box"), operator.Received.String())})
	} else if err != nil {
		return err
	}
	p := messagesPage{Table: tableOf(l.Messages), Box: f.Box.String(), Next: l.Next, Oldest: oldest, Bounded: l.Next != "" && len(l.Messages) < pageSize}
	p.states = f.States
	p.paged = l.Next != "" || r.Form.Get("after") != "" && r.follow != "start"
	if p.Bounded {
		if p.BackTo, err = op.ListedBackTo(ctx, f.Box, l.Next); err != nil {
			return err
		}
	}
	p.Table.Ticks = r.roles[r.service.Name] == Operator
	p.Filtered = query(r.Form).without("service", "box", "after", "order", "tenant_header").Link("") != ""
	r.markRunning(ctx, p.Table.Rows)
	d.addPreviews(ctx, r, p.Table.Rows, "")
	p.Known, _ = op.KnownNames(ctx) // the filters work without suggestions
	d.renewCounts(ctx, r)
	return render(d, r, "messages", p)
}

type parkedPage struct {
	Groups   []string
	Group    string
	Messages []content
	Total    int
}

func (d *Dashboard) parked(ctx context.Context, r *request) error {
	p := parkedPage{Groups: r.service.op.ParkedGroups()}
	if len(p.Groups) > 0 {
		p.Group = cmp.Or(r.Form.Get("group"), p.Groups[0])
		msgs, total, err := r.service.op.Parked(ctx, p.Group, parkedPageSize)
		if err != nil {
			return err
		}
		p.Total = total
		for _, m := range msgs {
			p.Messages = append(p.Messages, d.content(ctx, r, m))
		}
	}
	return render(d, r, "parked", p)
}
