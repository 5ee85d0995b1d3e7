package dashboard

import (
	"context"
	"net/url"

	"github.com/capbus/gocap/operator"
)

// examples is how many messages of a filter a confirmation shows.
const examples = 5

type confirmPage struct {
	operator.Result

	Action operator.Action
	Filter query
	// Continue links to the page that counts on, if the count is unfinished. Carried is the body of that request.
	Continue string
	Carried  map[string]string
	Examples table
	Skipped  skipped
	// LeftOut has the overtaken messages, or Included does if the user has asked for them.
	LeftOut, Included overtakenList
}

// Unlisted is how many of the counted messages are not among the Examples.
func (p confirmPage) Unlisted() int { return max(p.Done-len(p.Examples.Rows), 0) }

// Resends reports whether the change is a replay of published messages.
func (p confirmPage) Resends() bool {
	f, _ := parseFilter(url.Values(p.Filter)) // confirm has checked it
	return p.Action == operator.ActionReplay && f.Box == operator.Published
}

// confirm counts the messages or sagas that a change would affect.
func (d *Dashboard) confirm(ctx context.Context, r *request) error {
	if r.action() == operator.ActionRunSchedule {
		return render(d, r, "runschedule", r.schedule())
	}
	if r.action() == operator.ActionPauseSubscription || r.action() == operator.ActionPause {
		return d.confirmPause(ctx, r)
	}
	if r.action() == operator.ActionRemoveSubscription {
		return d.confirmRemoval(ctx, r)
	}
	if r.action() == operator.ActionSetWorkers {
		return d.confirmWorkers(ctx, r)
	}
	if r.Form.Has("ticked") && !r.Form.Has("id") { // the filter would match every message
		return badRequest("tick at least one message")
	}
	notFilter := append(carriedSums(), "action", "exact", "lang", "ticked", "through", "overtaken", "search")
	op, _ := r.service.scanner(ctx, r)
	if r.countsInBackground() {
		op = op.WithScanTime(searchListTime)
	}
	run, err := parseBulkChange(op, r, notFilter...)
	if err != nil {
		return err
	}
	p := confirmPage{Action: r.action(), Filter: query{}}
	for name, values := range query(r.Form).without(notFilter...) {
		if values[0] != "" {
			p.Filter[name] = values
		}
	}
	var search string
	if p.Result, search, err = d.preview(ctx, r, run); err != nil {
		return err
	}
	if err := r.addCarried(&p.Result); err != nil {
		return err
	}
	if !r.Form.Has("id") {
		p.Sample = p.Sample[:min(len(p.Sample), examples)]
	}
	if search != "" || p.Next != "" {
		p.Continue = query(r.Form).without(carriedSums()...).without("through", "search").Link("confirm", "via", r.via)
		p.Carried = carry(p.Result, search)
	}
	ids := p.Sample
	if len(ids) == 0 && p.Overtaken == 0 { // the page says why the ticked ones are skipped
		ids = r.Form["id"]
	}
	if p.Examples, err = d.examples(ctx, r, ids); err != nil {
		return err
	}
	p.Skipped = skippedOf(p.Result)
	if p.LeftOut, err = r.shortList(ctx, p.Overtaken, p.Refusals, p.Filter); err != nil {
		return err
	}
	if p.Included, err = r.shortList(ctx, p.Overridden, p.Overrides, p.Filter); err != nil {
		return err
	}
	return render(d, r, "confirm", p)
}

// examples reads some rows of the request's box.
func (d *Dashboard) examples(ctx context.Context, r *request, ids []string) (table, error) {
	if len(ids) == 0 {
		return table{}, nil
	}
	f, err := parseFilter(url.Values{"box": {r.Form.Get("box")}, "id": ids})
	if err != nil {
		return table{}, err
	}
	l, err := r.service.op.List(ctx, f, operator.Page{Limit: pageSize})
	rows := tableOf(l.Messages)
	d.addPreviews(ctx, r, rows.Rows, "")
	return rows, err
}
