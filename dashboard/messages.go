package dashboard

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/capbus/gocap/operator"
)

const (
	pageSize       = 50
	parkedPageSize = 20
)

type messagesPage struct {
	operator.Listing

	Box string
	// Bounded means that the scan ended before the page was full.
	Bounded bool
}

func (d *Dashboard) messages(ctx context.Context, r *request) error {
	f, err := parseFilter(r.Form, "after")
	if err != nil {
		return err
	}
	op, _ := d.scanner(ctx, r)
	l, err := op.List(ctx, f, operator.Page{Limit: pageSize, After: r.Form.Get("after")})
	if err != nil {
		return err
	}
	return render(d, r, "messages", messagesPage{Listing: l, Box: f.Box.String(), Bounded: l.Next != "" && len(l.Messages) < pageSize})
}

// searchResult is the messages of a box that match the search text in one field.
type searchResult struct {
	operator.Listing

	Box, Field, Link string
}

func (d *Dashboard) search(ctx context.Context, r *request) error {
	text := strings.TrimSpace(r.Form.Get("q"))
	if text == "" {
		return r.redirect("messages")
	}
	found, err := d.op.Find(ctx, text)
	if err != nil {
		return err
	}
	if len(found.Messages) > 0 {
		unfinished := slices.IndexFunc(found.Messages, func(m *operator.Message) bool { return m.State != operator.Succeeded })
		return r.redirect(messageLink(found.Messages[max(unfinished, 0)]))
	}
	var filters []operator.Filter
	var results []searchResult
	failing := []operator.State{operator.Failed, operator.Retrying}
	for _, box := range []operator.Box{operator.Received, operator.Published} {
		add := func(field string, f operator.Filter) {
			f.Box = box
			filters, results = append(filters, f), append(results, searchResult{Box: box.String(), Field: field})
		}
		add("error", operator.Filter{ErrorText: text, States: failing})
		if strings.Contains(text, "*") { // it may be copied from the failures page
			add("cause", operator.Filter{Cause: text, States: failing})
		}
		add("key", operator.Filter{Key: text})
		add("correlation_id", operator.Filter{CorrelationID: text})
	}
	op, _ := d.scanner(ctx, r)
	listings, err := op.ListEach(ctx, operator.Page{Limit: 10}, filters...)
	if err != nil {
		return err
	}
	for i, l := range listings {
		result, state, after := &results[i], "", ""
		if len(filters[i].States) > 0 {
			state = "failed,retrying"
		}
		if len(l.Messages) == 0 {
			after = l.Next
		}
		result.Listing, result.Link = l, link("messages", "box", result.Box, "state", state, result.Field, text, "after", after)
	}
	slices.SortStableFunc(results, func(a, b searchResult) int { return cmp.Compare(len(b.Messages), len(a.Messages)) })
	return render(d, r, "search", slices.DeleteFunc(results, func(s searchResult) bool { return len(s.Messages) == 0 && s.Next == "" }))
}

// content is a message with its body prepared for display.
type content struct {
	*operator.Message

	Shown body
}

func (d *Dashboard) hidden(r *request, m *operator.Message) bool {
	return d.cfg.HideBody != nil && d.cfg.HideBody(r.user, m)
}

func (d *Dashboard) content(r *request, m *operator.Message) content {
	if d.hidden(r, m) {
		return content{m, body{Hidden: true}}
	}
	return content{m, formatBody(m.Body)}
}

func (d *Dashboard) read(ctx context.Context, r *request) (*operator.Message, error) {
	box, err := parseBox(r.Form.Get("box"))
	if err != nil {
		return nil, err
	}
	return d.op.Read(ctx, box, r.Form.Get("id"))
}

type messagePage struct {
	Message         content
	Copies, Related operator.Found
}

func (d *Dashboard) message(ctx context.Context, r *request) error {
	m, err := d.read(ctx, r)
	if errors.Is(err, operator.ErrAmbiguous) {
		return r.redirect(link("search", "q", r.Form.Get("id")))
	} else if err != nil {
		return err
	}
	p := messagePage{Message: d.content(r, m)}
	if p.Copies, err = d.op.Find(ctx, m.MessageID); err != nil {
		return err
	}
	if p.Related, err = d.op.Related(ctx, m); err != nil && !errors.Is(err, operator.ErrUnsupported) {
		return err
	}
	return render(d, r, "message", p)
}

func (d *Dashboard) download(ctx context.Context, r *request) error {
	m, err := d.read(ctx, r)
	if err != nil {
		return err
	}
	if d.hidden(r, m) {
		return &statusError{http.StatusForbidden, "the body is hidden"}
	}
	r.w.Header().Set("Content-Type", "application/octet-stream")
	r.w.Header().Set("Content-Disposition", `attachment; filename="`+m.ID+`.bin"`)
	_, _ = r.w.Write(m.Body) // the client may have left
	return nil
}

type parkedPage struct {
	Groups   []string
	Group    string
	Messages []content
	Total    int
}

func (d *Dashboard) parked(ctx context.Context, r *request) error {
	p := parkedPage{Groups: d.op.ParkedGroups()}
	if len(p.Groups) > 0 {
		p.Group = cmp.Or(r.Form.Get("group"), p.Groups[0])
		msgs, total, err := d.op.Parked(ctx, p.Group, parkedPageSize)
		if err != nil {
			return err
		}
		p.Total = total
		for _, m := range msgs {
			p.Messages = append(p.Messages, d.content(r, m))
		}
	}
	return render(d, r, "parked", p)
}
