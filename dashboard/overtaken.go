package dashboard

import (
	"context"
	"net/url"
	"slices"
	"strings"

	"github.com/capbus/gocap/operator"
)

// maxCarried is how many overtaken messages an unfinished count passes on in its URL.
const maxCarried = 20

// leftOut describes the messages that a change refuses. Each counts either as skipped or as overtaken.
type leftOut struct {
	Skipped   int
	Others    []operator.Refusal // some of the Skipped
	Overtaken int
	Rows      []overtakenRow // some of the Overtaken
}

// Unlisted is how many of the overtaken messages have no row.
func (l leftOut) Unlisted() int { return l.Overtaken - len(l.Rows) }

// IncludeLink leads to the confirmation for retrying the overtaken messages. It is empty unless all have a row.
func (l leftOut) IncludeLink() string {
	if len(l.Rows) == 0 || l.Unlisted() > 0 {
		return ""
	}
	q := query{}
	for _, row := range l.Rows {
		q["id"] = append(q["id"], row.ID)
	}
	return q.Link("confirm", "service", l.Rows[0].Service, "box", l.Rows[0].Box, "action", string(operator.ActionRetry), "overtaken", "yes")
}

type overtakenRow struct {
	*operator.Message

	Later *operator.Message // nil if none is known, or it has expired
	Why   string
}

// leftOutOf reads the overtaken messages of a result, and those that have overtaken them.
func (r *request) leftOutOf(ctx context.Context, result operator.Result) (leftOut, error) {
	l := leftOut{Skipped: result.Refused - result.Overtaken, Overtaken: result.Overtaken}
	var ids []string
	for _, refusal := range result.Refusals {
		if refusal.Overtaken {
			ids = append(ids, refusal.ID, refusal.LaterID)
		} else {
			l.Others = append(l.Others, refusal)
		}
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return id == "" })
	if len(ids) == 0 {
		return l, nil
	}
	found := map[string]*operator.Message{}
	for _, box := range []operator.Box{operator.Received, operator.Published} {
		f, err := parseFilter(url.Values{"box": {box.String()}, "id": ids})
		if err != nil {
			return l, err
		}
		listing, err := r.service.op.List(ctx, f, operator.Page{Limit: len(ids)})
		if err != nil {
			return l, err
		}
		for _, m := range listing.Messages {
			found[m.ID] = m
		}
	}
	for _, refusal := range result.Refusals {
		if m := found[refusal.ID]; m != nil && refusal.Overtaken {
			l.Rows = append(l.Rows, overtakenRow{m, found[refusal.LaterID], shortReason(refusal)})
		}
	}
	return l, nil
}

func shortReason(r operator.Refusal) string {
	return strings.TrimPrefix(r.Why, operator.ErrOvertaken.Error()+": ")
}

// carry returns the first overtaken messages as a parameter, with a line for each.
func carry(refusals []operator.Refusal) string {
	var lines []string
	for _, r := range refusals {
		if r.Overtaken && len(lines) < maxCarried {
			lines = append(lines, r.ID+" "+r.LaterID+" "+shortReason(r))
		}
	}
	return strings.Join(lines, "\n")
}

// carried is the inverse of carry.
func carried(parameter string) (refusals []operator.Refusal) {
	for line := range strings.SplitSeq(parameter, "\n") {
		if fields := strings.SplitN(line, " ", 3); len(fields) == 3 && len(refusals) < maxCarried {
			refusals = append(refusals, operator.Refusal{ID: fields[0], LaterID: fields[1], Why: fields[2], Overtaken: true})
		}
	}
	return refusals
}
