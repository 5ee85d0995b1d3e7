package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/operator"
)

// cursorParameter names the parameter that continues the failures of a box. It is not part
// of the filter, so "Retry all" covers a cause on all pages.
func cursorParameter(box operator.Box) string { return "after_" + box.String() }

type failuresPage struct {
	State string
	// Filter holds the page's parameters without those for paging.
	Filter query
	// After holds the cursor at which each box starts on this page. It is empty on the first.
	After map[string]string

	// Counts are unknown if the filter has a condition that the shared counts do not know.
	Counts failureCounts

	Groups   []*operator.FailureGroup
	Rest     operator.OtherFailures
	Services []*serviceFailures
	Partial  bool
	// OutOfTime means that a request without the time limit may examine more failures.
	OutOfTime bool
}

type serviceFailures struct {
	Name   string
	Parked []parkedCount
	// Older links to the next page, if there is one.
	Older string

	boxes     []operator.Failures
	sagaRuns  map[string]string // see operator.SagaCommands
	outOfTime bool
}

type parkedCount struct {
	Group  string
	Count  int
	HasBus bool // so the dashboard can read and retry them
}

func (d *Dashboard) failures(ctx context.Context, r *request) error {
	afterReceived, afterPublished := cursorParameter(operator.Received), cursorParameter(operator.Published)
	f, err := parseFilter(r.Form, "exact", afterReceived, afterPublished)
	if err != nil {
		return err
	}
	p := &failuresPage{
		State:  cmp.Or(r.Form.Get("state"), operator.Failed.String()),
		Filter: query(r.Form).without("exact", afterReceived, afterPublished),
		After:  map[string]string{},
	}
	filters := []operator.Filter{f}
	if r.Form.Get("box")+f.Group+f.Subscriber == "" {
		f.Box = operator.Published
		filters = append(filters, f)
	}
	for _, f := range filters {
		if after := r.Form.Get(cursorParameter(f.Box)); after != "" {
			p.After[f.Box.String()] = after
		}
	}
	unread := slices.Clone(filters)
	if len(p.After) > 0 { // a box without a cursor has ended
		unread = slices.DeleteFunc(unread, func(f operator.Filter) bool { return p.After[f.Box.String()] == "" })
	}
	p.Services, err = readSelected(ctx, r, func(ctx context.Context, s *service) (*serviceFailures, error) { return p.read(ctx, r, s, unread) })
	if err != nil {
		return err
	}
	d.renewCounts(ctx, r)
	p.Counts = unknownFailures()
	if p.Filter.without("service", "state", "box", "group", "subscriber").Link("") == "" {
		p.Counts = r.failureCounts(filters...)
	}
	var all operator.Failures
	for _, s := range p.Services {
		p.Partial = p.Partial || s.Older != ""
		p.OutOfTime = p.OutOfTime || s.outOfTime
		for _, found := range s.boxes {
			all.Add(found)
		}
	}
	p.Groups = all.Groups
	p.Rest = all.Rest
	return render(d, r, "failures", p)
}

// MaxCauses is how many causes app.js keeps when it merges pages.
func (*failuresPage) MaxCauses() int { return operator.MaxCauses }

// SagaRun returns the run of the saga that must be retried in place of a message, or "".
func (p *failuresPage) SagaRun(m *operator.Message) string {
	i := slices.IndexFunc(p.Services, func(s *serviceFailures) bool { return s.Name == m.Service })
	return p.Services[i].sagaRuns[m.ID]
}

// Empty reports whether the page lists nothing.
func (p *failuresPage) Empty() bool {
	return len(p.Groups) == 0 && !slices.ContainsFunc(p.Services, func(s *serviceFailures) bool { return len(s.Parked) > 0 })
}

// read examines the failures of one service, with a filter for each box.
func (p *failuresPage) read(ctx context.Context, r *request, s *service, filters []operator.Filter) (_ *serviceFailures, err error) {
	op, limited := s.scanner(ctx, r)
	results, errs := make([]operator.Failures, len(filters)), make([]error, len(filters))
	var reading sync.WaitGroup
	for i, f := range filters {
		reading.Go(func() { results[i], errs[i] = r.readFailures(ctx, op, f, p.After[f.Box.String()]) })
	}
	out := &serviceFailures{Name: s.Name, boxes: results}
	if len(p.After) == 0 && p.State == operator.Failed.String() && filters[0].Box == operator.Received {
		out.Parked, err = parkedCounts(ctx, op, filters[0].Group)
	}
	reading.Wait()
	older, partial := []string{"service", s.Name, "exact", r.Form.Get("exact"), "via", cmp.Or(r.via, p.Filter.Link("failures"))}, false
	var newest []*operator.Message
	for i, found := range results {
		for _, g := range found.Groups {
			newest = append(newest, g.Newest)
		}
		out.outOfTime = out.outOfTime || found.Partial && limited && found.Total() < operator.MaxGrouped
		older = append(older, cursorParameter(filters[i].Box), found.Next)
		partial = partial || found.Partial
	}
	if partial {
		out.Older = p.Filter.Link("failures", older...)
	}
	if err := cmp.Or(append(errs, err)...); err != nil {
		return nil, err
	}
	out.sagaRuns, err = op.SagaCommands(ctx, newest...)
	return out, err
}

// readFailures reads one page of a box, and for app.js as many as fit into followTime.
func (r *request) readFailures(ctx context.Context, op *operator.Operator, f operator.Filter, after string) (all operator.Failures, err error) {
	for start := time.Now(); ; after = all.Next {
		page, err := op.FailuresAfter(ctx, f, after)
		all.Add(page)
		if err != nil || !all.Partial || r.follow == "" || time.Since(start) >= followTime {
			return all, err
		}
	}
}

func parkedCounts(ctx context.Context, op *operator.Operator, onlyGroup string) (list []parkedCount, err error) {
	counts, err := op.ParkedCounts(ctx)
	for _, group := range slices.Sorted(maps.Keys(counts)) {
		if onlyGroup == "" || onlyGroup == group {
			list = append(list, parkedCount{group, counts[group], slices.Contains(op.ParkedGroups(), group)})
		}
	}
	return list, err
}
