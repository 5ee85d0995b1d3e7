package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/operator"
)

// examples is how many messages of a filter a confirmation shows.
const examples = 5

type confirmPage struct {
	operator.Result

	Action operator.Action
	Filter query
	// Continue links to the page that counts on, if the count is unfinished.
	Continue string
	// IncludesOvertaken means that a retry was counted with the messages that a later one has overtaken.
	IncludesOvertaken bool
	Examples          table
	LeftOut           leftOut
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
	if r.action() == operator.ActionPauseSubscription {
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
	notFilter := []string{"action", "exact", "lang", "ticked", "after", "counted", "skipped", "due", "late", "through", "overtaken", "examples", "left", "search"}
	op, _ := r.service.scanner(ctx, r)
	if r.countsInBackground() {
		op = op.WithScanTime(searchListTime)
	}
	run, err := parseBulkChange(op, r, notFilter...)
	if err != nil {
		return err
	}
	p := confirmPage{Action: r.action(), Filter: query{}, IncludesOvertaken: r.includesOvertaken()}
	for name, values := range query(r.Form).without(notFilter...) {
		if values[0] != "" {
			p.Filter[name] = values
		}
	}
	var search string
	if p.Result, search, err = d.preview(ctx, r, run); err != nil {
		return err
	}
	p.Refusals = slices.Concat(carried(r.Form.Get("left")), p.Refusals)
	p.Through = cmp.Or(p.Through, r.Form.Get("through"))
	ids := slices.Concat(strings.Fields(r.Form.Get("examples")), p.Sample)
	if !r.Form.Has("id") {
		ids = ids[:min(len(ids), examples)]
	} else if len(ids) == 0 && p.Overtaken == 0 { // the page says why they are skipped
		ids = r.Form["id"]
	}
	if p.Examples, err = d.examples(ctx, r, ids); err != nil {
		return err
	}
	next := []string{"after", p.Next, "through", p.Through, "examples", strings.Join(ids, " "), "left", carry(p.Refusals), "search", "", "via", r.via}
	for name, sum := range map[string]*int{"counted": &p.Done, "skipped": &p.Refused, "due": &p.AlreadyDue, "late": &p.Overtaken} {
		earlier, err := r.earlierCount(name)
		if err != nil {
			return err
		}
		*sum += earlier
		next = append(next, name, strconv.Itoa(*sum))
	}
	if search != "" {
		p.Continue = query(r.Form).Link("confirm", "search", search, "via", r.via)
	} else if p.Next != "" {
		p.Continue = query(r.Form).Link("confirm", next...)
	}
	if p.LeftOut, err = r.leftOutOf(ctx, p.Result); err != nil {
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

// earlierCount returns a sum that the earlier requests of a scan have passed on in a parameter.
func (r *request) earlierCount(name string) (int, error) {
	if !r.Form.Has(name) {
		return 0, nil
	}
	n, err := strconv.ParseInt(r.Form.Get(name), 10, 32)
	if err != nil || n < 0 {
		return 0, badRequest("%s must be a number of messages", name)
	}
	return int(n), nil
}
