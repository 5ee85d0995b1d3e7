package monitor

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// failureNotes describes the permanently failed messages of all instances, except those that an operator has withdrawn.
func (m *Monitor) failureNotes(ctx context.Context) (notes []string, _ error) {
	for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
		for _, version := range append([]string{m.Options.Version}, m.Options.AlsoVersions...) {
			found, err := m.findFailures(ctx, box, version)
			if err != nil {
				return nil, err
			}
			if found.Count > 0 {
				notes = append(notes, found.note(box))
			}
		}
	}
	return notes, nil
}

// failures are the permanently failed messages of a box and version.
type failures struct {
	operator.Amount

	newest *storage.Row // nil if it is behind many withdrawn ones
}

func (m *Monitor) findFailures(ctx context.Context, box storage.Box, version string) (f failures, _ error) {
	failed := storage.Filter{Box: box, Version: version, States: []storage.State{storage.StateFailed}}
	l, err := m.Options.Storage.List(ctx, failed, storage.Page{Limit: maxReported})
	if err != nil {
		return f, err
	}
	listed := len(l.Rows)
	rows := slices.DeleteFunc(l.Rows, func(r *storage.Row) bool { return r.Erased || r.Withdrawn() })
	f.Amount = operator.Amount{Count: len(rows), More: l.Next != 0}
	if len(rows) > 0 {
		f.newest = rows[0]
	}
	if !f.More || len(rows) == listed {
		return f, nil
	}
	counts, err := m.Options.Storage.Count(ctx, storage.CountQuery{Box: box, Version: version, Most: countLimit, SkipSucceeded: true, SkipWithdrawn: true})
	for _, s := range counts.States {
		if s.State == storage.StateFailed && s.Rows >= f.Count {
			f.Amount = operator.Amount{Count: s.Rows, More: s.More}
		}
	}
	return f, err
}

// note leaves out the error text, which can quote the message.
func (f failures) note(box storage.Box) string {
	more := ""
	if f.More {
		more = " or more"
	}
	return fmt.Sprintf("%d%s %s messages have failed permanently%s; fix the cause and retry them (dashboard, `gocap retry` or Operator.RetryMatching), or delete them",
		f.Count, more, box, f.describeNewest(box))
}

func (f failures) describeNewest(box storage.Box) string {
	if f.newest == nil {
		return ""
	}
	group := ""
	if box == storage.Inbox {
		group = ", group " + f.newest.Group
	}
	return fmt.Sprintf(" (newest: %s, topic %s%s)", cmp.Or(f.newest.MessageID, f.newest.ID.String()), f.newest.Topic, group)
}
