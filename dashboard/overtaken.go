package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/capbus/gocap/operator"
)

// overtakenList names messages that a later one has overtaken.
type overtakenList struct {
	Count int
	Rows  []overtakenRow // some of them
	// Filter selects them all, among others. It is nil if they are no longer failed, or if no filter is known.
	Filter query
}

// Unlisted is how many of the messages have no row.
func (l overtakenList) Unlisted() int { return l.Count - len(l.Rows) }

type overtakenRow struct {
	*operator.Message

	Later *operator.Message // nil if none is known, or it has expired
	Why   string
}

// shortList names the first of the overtaken messages among the refusals, if a filter leads to the others.
func (r *request) shortList(ctx context.Context, count int, refusals []operator.Refusal, filter query) (overtakenList, error) {
	refusals = onlyOvertaken(refusals)
	if filter != nil {
		refusals = refusals[:min(len(refusals), examples)]
	}
	rows, err := r.overtakenRows(ctx, refusals)
	return overtakenList{Count: count, Rows: rows, Filter: filter}, err
}

func onlyOvertaken(refusals []operator.Refusal) []operator.Refusal {
	return slices.DeleteFunc(slices.Clone(refusals), func(r operator.Refusal) bool { return !r.Overtaken })
}

// overtakenRows reads overtaken messages, and those that have overtaken them.
func (r *request) overtakenRows(ctx context.Context, overtaken []operator.Refusal) (rows []overtakenRow, _ error) {
	var ids []string
	for _, refusal := range overtaken {
		ids = append(ids, refusal.ID, refusal.LaterID)
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return id == "" })
	if len(ids) == 0 {
		return nil, nil
	}
	found := map[string]*operator.Message{}
	for _, box := range []operator.Box{operator.Received, operator.Published} {
		f, err := parseFilter(url.Values{"box": {box.String()}, "id": ids})
		if err != nil {
			return nil, err
		}
		listing, err := r.service.op.List(ctx, f, operator.Page{Limit: len(ids)})
		if err != nil {
			return nil, err
		}
		for _, m := range listing.Messages {
			found[m.ID] = m
		}
	}
	for _, refusal := range overtaken {
		if m := found[refusal.ID]; m != nil {
			rows = append(rows, overtakenRow{m, found[refusal.LaterID], shortReason(refusal)})
		}
	}
	return rows, nil
}

func shortReason(r operator.Refusal) string {
	return strings.TrimPrefix(r.Why, operator.ErrOvertaken.Error()+": ")
}

// skipped describes the messages that a change refuses for other reasons than being overtaken.
type skipped struct {
	Count    int
	Refusals []operator.Refusal // some of them
}

func skippedOf(r operator.Result) skipped {
	others := slices.DeleteFunc(slices.Clone(r.Refusals), func(r operator.Refusal) bool { return r.Overtaken })
	return skipped{Count: r.Refused - r.Overtaken, Refusals: others}
}

type overtakenPage struct {
	List overtakenList
	Next string // links to the following messages, or to the result of a search that is under way
	// Continues means that app.js follows Next, because nothing was found yet.
	Continues bool
}

// overtaken lists all failed messages of a filter that are overtaken now.
func (d *Dashboard) overtaken(ctx context.Context, r *request) error {
	f, err := parseFilter(r.Form, "after", "search")
	if err != nil {
		return err
	}
	op, after := r.service.op.WithScanTime(searchListTime), r.Form.Get("after")
	found, search, err := d.awaitSearch(ctx, r, query(r.Form), func(ctx context.Context) (operator.Result, error) {
		l, err := op.ListOvertaken(ctx, f, after)
		return operator.Result{Refusals: l.Messages, Next: l.Next}, err
	})
	if err != nil {
		return err
	}
	var p overtakenPage
	if p.List, err = r.shortList(ctx, len(found.Refusals), found.Refusals, nil); err != nil {
		return err
	}
	if search != "" || found.Next != "" {
		p.Next = query(r.Form).Link(r.page, "after", cmp.Or(found.Next, after), "search", search, "via", r.via)
		p.Continues = len(found.Refusals) == 0
	}
	return render(d, r, "overtaken", p)
}
