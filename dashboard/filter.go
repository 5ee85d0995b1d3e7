package dashboard

import (
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// parseFilter reads a filter from parameters. It refuses any other parameter that is
// not in extra, because ignoring a misspelled one would select too many messages.
func parseFilter(form url.Values, extra ...string) (f operator.Filter, err error) {
	texts := map[string]*string{
		"topic": &f.Topic, "group": &f.Group, "subscriber": &f.Subscriber, "version": &f.Version, "message_id": &f.MessageID,
		"key": &f.Key, "correlation_id": &f.CorrelationID, "error": &f.ErrorText, "cause": &f.Cause,
		"tenant": &f.Tenant, "tenant_header": &f.TenantHeader,
	}
	times := map[string]*time.Time{"from": &f.AddedFrom, "before": &f.AddedBefore}
	if f.Box, err = parseBox(form.Get("box")); err != nil {
		return f, err
	}
	for name, values := range form {
		if len(values) > 1 && name != "id" {
			return f, badRequest("the parameter %.50q is given twice", name)
		}
		switch value := form.Get(name); {
		case name == "id":
			f.IDs, err = parseIDs(values)
		case value == "", name == "box", name == "lang", name == "service", slices.Contains(extra, name):
		case name == "state":
			f.States, err = parseStates(value)
		case texts[name] != nil:
			*texts[name] = value
		case times[name] != nil:
			*times[name], err = parseTime(value)
		default:
			return f, badRequest("unknown parameter %.50q", name)
		}
		if err != nil {
			return f, badRequest("%s: %v", name, err)
		}
	}
	if prefix, ok := strings.CutSuffix(f.Topic, "*"); ok {
		f.Topic = ""
		f.TopicPrefix = prefix
	}
	if err := f.Validate(); err != nil {
		return f, badRequest("%v", err)
	}
	return f, nil
}

// trimming wraps a page with filters. It redirects to the filters without surrounding spaces, so that the page's
// changes select what it lists. The dashboard's own links are verbatim, because a stored key or name can have such spaces.
func trimming(serve pageFunc) pageFunc {
	return func(ctx context.Context, r *request) error {
		if trimmed := query(r.Form).trimmed(); len(trimmed) > 0 && !r.URL.Query().Has("verbatim") {
			return r.redirect(query(r.Form).Link(r.page, trimmed...))
		}
		return serve(ctx, r)
	}
}

// trimmed returns the name and the trimmed value of each filter that has surrounding spaces.
func (q query) trimmed() (pairs []string) {
	for name := range q.without("service") {
		if value := q.Get(name); value != strings.TrimSpace(value) {
			pairs = append(pairs, name, strings.TrimSpace(value))
		}
	}
	return pairs
}

func parseBox(name string) (operator.Box, error) {
	switch name {
	case "", "received":
		return operator.Received, nil
	case "published":
		return operator.Published, nil
	}
	return 0, badRequest("box must be published or received")
}

// parseStates reads names that are separated by commas.
func parseStates(names string) (states []operator.State, err error) {
	for name := range strings.SplitSeq(names, ",") {
		var state operator.State
		if err := state.UnmarshalText([]byte(name)); err != nil {
			return nil, err
		}
		if !slices.Contains(states, state) {
			states = append(states, state)
		}
	}
	return states, nil
}

func parseIDs(texts []string) (ids []storage.ID, err error) {
	ids = make([]storage.ID, len(texts))
	for i, text := range texts {
		if ids[i], err = storage.ParseID(text); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// parseTime reads a time without a zone, as the browser's date picker sends it, as UTC.
func parseTime(text string) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil && t.Unix() >= 0 {
			return t, nil
		}
	}
	return time.Time{}, badRequest("%.50q is not a time such as 2026-03-04T10:20", text)
}
