package dashboard

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/operator"
)

type failuresPage struct {
	operator.Failures

	State string
	// OutOfTime means that a request without the time limit may examine more failures.
	OutOfTime bool
	// Horizon is the time before which some failures were not examined, or zero.
	Horizon time.Time
}

func (d *Dashboard) failures(ctx context.Context, r *request) error {
	f, err := parseFilter(r.Form, "exact")
	if err != nil {
		return err
	}
	filters := []operator.Filter{f}
	if r.Form.Get("box")+f.Group+f.Subscriber == "" {
		f.Box = operator.Published
		filters = append(filters, f)
	}
	op, limited := d.scanner(ctx, r)
	results, errs := make([]operator.Failures, len(filters)), make([]error, len(filters))
	var reading sync.WaitGroup
	for i, f := range filters {
		reading.Go(func() { results[i], errs[i] = op.Failures(ctx, f) })
	}
	reading.Wait()
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	p := failuresPage{State: cmp.Or(r.Form.Get("state"), operator.Failed.String())}
	for _, found := range results {
		p.add(found, limited)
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
	examined, oldest := 0, time.Time{}
	for _, g := range found.Groups {
		if examined += g.Count; oldest.IsZero() || g.Oldest.Before(oldest) {
			oldest = g.Oldest
		}
	}
	p.Partial, p.OutOfTime = true, p.OutOfTime || limited && examined < operator.MaxGrouped
	if oldest.After(p.Horizon) {
		p.Horizon = oldest
	}
}
