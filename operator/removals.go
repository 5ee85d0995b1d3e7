package operator

import (
	"context"
	"slices"
	"strings"
	"time"
)

// removals has the latest times at which an operator can have deleted or erased messages in each box, or zero.
type removals struct{ outbox, inbox time.Time }

func (o *Operator) lastRemovals(ctx context.Context) (last removals, _ error) {
	const examined = 50
	entries, err := o.Audit(ctx, "", examined)
	if len(entries) == examined { // any earlier change may have been one
		last = removals{entries[examined-1].Time, entries[examined-1].Time}
	}
	for _, e := range entries {
		at := &last.outbox
		if strings.HasPrefix(e.Target, describe(Filter{Box: Received})) {
			at = &last.inbox
		}
		if (e.Action == ActionDelete || e.Action == ActionErase) && e.Result.Done > 0 && e.UpdatedAt.After(*at) {
			*at = e.UpdatedAt
		}
	}
	return last, err
}

// mayLackSteps reports whether a removal since the flow began can have hidden the cause or the effects of a step. One in the
// outbox of a group's service leaves no trace. Any other leaves the step or a group without its row, or without the content.
func (t *tracer) mayLackSteps(s *Step) bool {
	if m := s.Published; m != nil && m.Erased && t.groups[m.Service].removals.outbox.After(t.began) {
		return true
	}
	return slices.ContainsFunc(s.Deliveries, func(d *Delivery) bool {
		last := t.groups[d.Service].removals
		lacksRow := d.Received == nil && !d.BrokerRetry || d.Received != nil && d.Received.Erased
		return last.outbox.After(t.began) || lacksRow && last.inbox.After(t.began)
	})
}
