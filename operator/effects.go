package operator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	// flowMargin widens the time in which a handler's messages are searched.
	flowMargin = 250 * time.Millisecond
	// flowPages is how many bounded scans one search for them may take, if the handler has ended.
	flowPages = 3
)

// A window is where and when the messages that a handler published may have been stored.
type window struct {
	cause       string
	box         Box
	from, until time.Time // until is zero while the handler can still run
}

// effects returns the ids of the messages that the steps caused, in the order of their times.
func (t *tracer) effects(ctx context.Context, steps []*Step) (ids []string) {
	var inboxes []window
	found := round(ctx, t, func(ctx context.Context, o *Operator) (found []*Message, err error) {
		for _, w := range windowsIn(o.service, steps) {
			effects, err := t.scan(ctx, o, w)
			deleted := false
			if err == nil && len(effects) == 0 && mayPublish(t.groups[o.service].instances) {
				deleted, err = o.hasDeletedSent(ctx, w.until)
			}
			if err != nil {
				return nil, err
			}
			found = append(found, effects...)
			if deleted || t.groups[o.service].removals.outbox.After(w.from) {
				t.mu.Lock()
				inboxes = append(inboxes, window{cause: w.cause, box: Received, from: w.from})
				t.mu.Unlock()
			}
		}
		return found, nil
	})
	for _, m := range found {
		t.published[m.MessageID] = cmp.Or(t.published[m.MessageID], m)
	}
	if len(inboxes) > 0 {
		found = append(found, round(ctx, t, func(ctx context.Context, o *Operator) (found []*Message, err error) {
			for _, w := range inboxes {
				effects, err := t.scan(ctx, o, w)
				found = append(found, effects...)
				if err != nil {
					return nil, err
				}
			}
			return found, nil
		})...)
	}
	slices.SortStableFunc(found, func(a, b *Message) int { return a.AddedAt.Compare(b.AddedAt) })
	for _, m := range found {
		switch {
		case t.steps[m.MessageID] != nil || slices.Contains(ids, m.MessageID):
		case len(t.steps)+len(ids) >= maxFlowSteps:
			t.flow.Partial = true
		default:
			ids = append(ids, m.MessageID)
		}
	}
	return ids
}

// mayPublish is false for a running service that has published nothing, whose outbox is always empty.
func mayPublish(instances []Instance) bool {
	return len(instances) == 0 || slices.ContainsFunc(instances, func(in Instance) bool { return len(in.Publishes) > 0 })
}

// windowsIn returns the times at which a service handled the steps. Those of a group without
// an inbox, or whose row was deleted, are known only from the other rows.
func windowsIn(service string, steps []*Step) (windows []window) {
	for _, s := range steps {
		for _, d := range s.Deliveries {
			switch m := d.Received; {
			case d.Service != service:
			case m != nil:
				windows = append(windows, window{s.MessageID, Published, m.AddedAt, m.ended()})
			case (d.BrokerRetry || len(d.Caused) > 0 || s.wasSent()) && !s.sent().IsZero():
				windows = append(windows, window{cause: s.MessageID, box: Published, from: s.sent()})
			}
		}
	}
	return windows
}

// ended returns when the last attempt ended, if there will be no other.
func (m *Message) ended() time.Time {
	if m.State == Failed {
		return m.FailedAt
	}
	return m.SucceededAt
}

func (s *Step) wasSent() bool { return s.Published == nil || s.Published.State == Succeeded }

// sent estimates the earliest time at which a group can have got the message.
func (s *Step) sent() time.Time {
	if m := s.Published; m != nil && m.SucceededAt.Sub(m.AddedAt) > time.Second { // it was delayed
		return m.SucceededAt.Add(-time.Second)
	} else if m != nil {
		return m.AddedAt
	}
	for _, d := range s.Deliveries {
		if d.Received != nil {
			return d.Received.AddedAt.Add(-time.Second)
		}
	}
	return time.Time{}
}

// hasDeletedSent reports whether the outbox keeps no sent message from before a time.
func (o *Operator) hasDeletedSent(ctx context.Context, at time.Time) (bool, error) {
	if at.IsZero() {
		return false, nil
	}
	l, err := o.store.List(ctx, Filter{Box: Published, States: []State{Succeeded}}, storage.Page{Limit: 1, Oldest: true})
	return l.Next == 0 && len(l.Rows) == 0 || len(l.Rows) > 0 && l.Rows[0].AddedAt.After(at), err
}

// scan searches a window. If it has an end, the scan starts there, because the attempt that
// committed was the last. After a replay, the first attempt has committed too.
func (t *tracer) scan(ctx context.Context, o *Operator, w window) (effects []*Message, err error) {
	complete := false
	if !w.until.IsZero() {
		if effects, complete, err = w.read(ctx, o, false, flowPages); complete || err != nil {
			return effects, err
		}
	}
	earliest, complete, err := w.read(ctx, o, true, 1)
	if !complete {
		t.setPartial()
	}
	return append(effects, earliest...), err
}

// read returns the effects on some pages of the window, and whether it has reached the other end.
func (w window) read(ctx context.Context, o *Operator, oldest bool, pages int) (effects []*Message, complete bool, err error) {
	f := Filter{Box: w.box, AddedFrom: w.from.Add(-flowMargin)}
	if !w.until.IsZero() {
		f.AddedBefore = w.until.Add(flowMargin)
	}
	p := storage.Page{Limit: maxFlowSteps, Content: true, Oldest: oldest, Skew: flowMargin, HeaderPart: string(wire.Value(w.cause))}
	for range pages {
		l, err := o.list(ctx, f, p)
		if err != nil {
			return nil, false, fmt.Errorf("flow: %w", err)
		}
		for _, row := range l.Rows {
			if m := o.messageOf(w.box, row); m.Headers[transport.HeaderCauseID] == w.cause {
				m.Body = nil
				effects = append(effects, m)
			}
		}
		if p.After = l.Next; p.After == 0 {
			return effects, true, nil
		}
	}
	return effects, false, nil
}
