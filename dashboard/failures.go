package dashboard

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/capbus/gocap/operator"
)

// cursorParameter names the parameter that continues the failures of a box. It is not part
// of the filter, so "Retry all" covers a cause on all pages.
func cursorParameter(box operator.Box) string { return "after_" + box.String() }

type failuresPage struct {
	operator.Failures

	State string
	// Filter holds the page's parameters without those for paging.
	Filter query
	// After holds the cursor at which each box starts on this page. It is empty on the first.
	After map[string]string
	// Older links to the next page, if there is one.
	Older string
	// OutOfTime means that a request without the time limit may examine more failures.
	OutOfTime bool
}

func (d *Dashboard) failures(ctx context.Context, r *request) error {
	afterReceived, afterPublished := cursorParameter(operator.Received), cursorParameter(operator.Published)
	f, err := parseFilter(r.Form, "exact", afterReceived, afterPublished)
	if err != nil {
		return err
	}
	filters := []operator.Filter{f}
	if r.Form.Get("box")+f.Group+f.Subscriber == "" {
		f.Box = operator.Published
		filters = append(filters, f)
	}
	if r.Form.Get(afterReceived)+r.Form.Get(afterPublished) != "" { // a box without a cursor has ended
		filters = slices.DeleteFunc(filters, func(f operator.Filter) bool { return r.Form.Get(cursorParameter(f.Box)) == "" })
	}
	op, limited := d.scanner(ctx, r)
	results, errs := make([]operator.Failures, len(filters)), make([]error, len(filters))
	var reading sync.WaitGroup
	for i, f := range filters {
		reading.Go(func() { results[i], errs[i] = op.FailuresAfter(ctx, f, r.Form.Get(cursorParameter(f.Box))) })
	}
	reading.Wait()
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	p := failuresPage{
		State:  cmp.Or(r.Form.Get("state"), operator.Failed.String()),
		Filter: query(r.Form).without("exact", afterReceived, afterPublished),
		After:  map[string]string{},
	}
	older := []string{"exact", r.Form.Get("exact")}
	for i, found := range results {
		parameter := cursorParameter(filters[i].Box)
		if after := r.Form.Get(parameter); after != "" {
			p.After[filters[i].Box.String()] = after
		}
		p.add(found, limited)
		older = append(older, parameter, found.Next)
	}
	if p.Partial {
		p.Older = p.Filter.Link("failures", older...)
	}
	slices.SortStableFunc(p.Groups, func(a, b *operator.FailureGroup) int { return cmp.Compare(b.Count, a.Count) })
	if len(p.Groups) > pageSize {
		p.Groups, p.Partial = p.Groups[:pageSize], true
	}
	return render(d, r, "failures", p)
}

// add includes the failures of one box.
func (p *failuresPage) add(found operator.Failures, limited bool) {
	p.Groups = append(p.Groups, found.Groups...)
	if !found.Partial {
		return
	}
	examined := 0
	for _, g := range found.Groups {
		examined += g.Count
	}
	p.Partial, p.OutOfTime = true, p.OutOfTime || limited && examined < operator.MaxGrouped
}
