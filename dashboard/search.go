package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
)

// firstSearchTime is how long the first request of a search goes on with older messages.
const firstSearchTime = 100 * time.Millisecond

type searchPage struct {
	Table  table
	Names  []operator.Name
	Lists  []matchList
	Next   string
	BackTo time.Time
	// Continues means that app.js goes on with Next, because nothing was found yet.
	Continues bool

	Encrypted, Hidden int // bodies that were not searched
}

// matchList leads to a list of some matches, in which they can be changed together.
type matchList struct{ Service, Box, Filter, Link string }

func (d *Dashboard) search(ctx context.Context, r *request) error {
	q := operator.Search{Text: strings.TrimSpace(r.Form.Get("q")), After: r.Form.Get("after"), Duration: firstSearchTime}
	if q.Text == "" {
		return r.redirect(r.link("messages"))
	}
	if q.After != "" {
		q.Duration = followTime
	}
	period, err := parseFilter(url.Values{"from": r.Form["from"], "before": r.Form["before"]})
	if r.noteMistake(err) {
		return render(d, r, "search", searchPage{})
	}
	q.AddedFrom = period.AddedFrom
	q.AddedBefore = period.AddedBefore
	encrypted, err := r.earlierCount("encrypted")
	if err != nil {
		return err
	}
	hidden, err := r.earlierCount("hidden")
	if err != nil {
		return err
	}
	if d.cfg.HideBody != nil {
		q.HideBody = func(m *operator.Message) bool { return d.hidden(ctx, r, m) }
	}
	found, err := r.searchFailuresFirst(ctx, q)
	if r.noteMistake(err) {
		return render(d, r, "search", searchPage{})
	} else if err != nil {
		return err
	}
	if isOneMessage(found) {
		unfinished := slices.IndexFunc(found.Messages, func(m operator.Match) bool { return m.State != operator.Succeeded })
		return r.redirect(messageLink(found.Messages[max(unfinished, 0)].Message))
	}
	p := searchPage{Names: found.Names, Next: found.Next, BackTo: found.SearchedBackTo, Encrypted: encrypted + found.Encrypted, Hidden: hidden + found.Hidden}
	advanced := found.Next != "" && found.Next != q.After // an unavailable service keeps its place
	p.Continues = advanced && len(found.Messages)+len(found.Names) == 0
	for _, m := range found.Messages {
		p.Table.Rows = append(p.Table.Rows, &tableRow{Message: m.Message, Field: m.Field, Preview: m.Excerpt})
		if l, ok := listOf(m, q.Text); ok && !slices.Contains(p.Lists, l) {
			p.Lists = append(p.Lists, l)
		}
	}
	r.markRunning(ctx, p.Table.Rows)
	d.addPreviews(ctx, r, p.Table.Rows, q.Text)
	return render(d, r, "search", p)
}

// searchFailuresFirst puts the failed and retrying matches first. If the first page leaves older messages
// unread, it also searches those states alone, which reaches much further back.
func (r *request) searchFailuresFirst(ctx context.Context, q operator.Search) (operator.Matches, error) {
	services := r.scanners(ctx)
	found, err := services.Search(ctx, q)
	if err := cmp.Or(err, r.report(found.Failed)); err != nil {
		return found, err
	}
	q.States = []operator.State{operator.Failed, operator.Retrying}
	if q.After == "" && found.Next != "" {
		services = slices.DeleteFunc(services, func(op *operator.Operator) bool { return r.isUnavailable(named(r.services, op.Service())) })
		failures, err := services.Search(ctx, q)
		if err := cmp.Or(err, r.report(failures.Failed)); err != nil {
			return found, err
		}
		for _, m := range failures.Messages {
			if !slices.ContainsFunc(found.Messages, func(seen operator.Match) bool { return seen.ID == m.ID }) {
				found.Messages = append(found.Messages, m)
			}
		}
	}
	rank := func(m operator.Match) int {
		if slices.Contains(q.States, m.State) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(found.Messages, func(a, b operator.Match) int { return rank(a) - rank(b) })
	return found, nil
}

// isOneMessage reports whether a search has found the rows of one message by its id, and nothing else.
func isOneMessage(found operator.Matches) bool {
	other := func(m operator.Match) bool { return m.Field != operator.FieldID || m.Topic != found.Messages[0].Topic }
	return len(found.Messages) > 0 && !slices.ContainsFunc(found.Messages, other) && len(found.Names) == 0 && found.Next == "" && found.Encrypted == 0
}

func listOf(m operator.Match, text string) (_ matchList, ok bool) {
	filter, state := string(m.Field), "failed,retrying"
	switch {
	case m.Field == operator.FieldError, m.Field == operator.FieldCause:
	case m.Key == text:
		filter = "key"
		state = ""
	default:
		return matchList{}, false
	}
	return matchList{m.Service, m.Box, filter, link("messages", "service", m.Service, "box", m.Box, "state", state, filter, text)}, true
}

// nameLink returns the page that shows what a search has found by name.
func nameLink(n operator.Name) string {
	in := query{"service": {n.Service}}
	switch n.Kind {
	case operator.KindSaga:
		return in.Link("saga", "name", n.Name, "id", n.ID)
	case operator.KindSagaDefinition:
		return in.Link("sagas", "name", n.Name)
	case operator.KindSchedule:
		return in.Link("schedules", "name", n.Name)
	case operator.KindInstance:
		return in.Link("instances")
	case operator.KindSubscription:
		return in.Link("messages", "subscriber", n.Name)
	}
	return in.Link("messages", string(n.Kind), n.Name)
}
