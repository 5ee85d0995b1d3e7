package dashboard

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
)

// previewTime is how long one request for a confirmation counts. The next one continues the count.
const previewTime = 500 * time.Millisecond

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
	if r.action() == operator.ActionSetWorkers {
		return d.confirmWorkers(ctx, r)
	}
	if r.Form.Has("ticked") && !r.Form.Has("id") { // the filter would match every message
		return badRequest("tick at least one message")
	}
	notFilter := []string{"action", "exact", "lang", "ticked", "after", "counted", "skipped", "due", "late", "through", "overtaken", "examples"}
	op, _ := r.service.scanner(ctx, r)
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
	if p.Result, err = r.preview(ctx, run); err != nil {
		return err
	}
	p.Through = cmp.Or(p.Through, r.Form.Get("through"))
	ids := slices.Concat(strings.Fields(r.Form.Get("examples")), p.Sample)
	if !r.Form.Has("id") {
		ids = ids[:min(len(ids), examples)]
	} else if len(ids) == 0 { // the page says why they are skipped
		ids = r.Form["id"]
	}
	if p.Examples, err = d.examples(ctx, r, ids); err != nil {
		return err
	}
	next := []string{"after", p.Next, "through", p.Through, "examples", strings.Join(ids, " "), "via", r.via}
	for name, sum := range map[string]*int{"counted": &p.Done, "skipped": &p.Refused, "due": &p.AlreadyDue, "late": &p.Overtaken} {
		earlier, err := r.earlierCount(name)
		if err != nil {
			return err
		}
		*sum += earlier
		next = append(next, name, strconv.Itoa(*sum))
	}
	if p.Next != "" {
		p.Continue = query(r.Form).Link("confirm", next...)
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

// preview makes a dry run. The result has a Next if previewTime has ended it.
func (r *request) preview(ctx context.Context, run bulkChange) (operator.Result, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var partial operator.Result
	start := time.Now()
	b := operator.Bulk{DryRun: true, After: r.Form.Get("after"), ConfirmOvertaken: r.includesOvertaken()}
	b.Progress = operator.ProgressFunc(func(soFar operator.Result) {
		advanced := soFar.Next != "" && soFar.Next != b.After
		if advanced && time.Since(start) > previewTime && !r.Form.Has("exact") {
			partial = soFar
			stop()
		}
	})
	result, err := run(ctx, b)
	if partial.Next != "" && errors.Is(err, context.Canceled) {
		return partial, nil
	}
	return result, err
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
