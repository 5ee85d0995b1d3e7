package cutover

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/transport"
)

// Audit implements transport.Auditor. Beside the findings of both brokers, its losses name the
// groups that cannot receive, and its risks say for each group whether AlsoReceive is drained.
func (t *Transport) Audit(ctx context.Context) (all transport.Findings) {
	limit := 3 * time.Second
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline)
	}
	ctx, cancel := context.WithTimeout(ctx, limit/6*5) // a broker that hangs must not hide the other's findings
	defer cancel()
	var found [3]transport.Findings
	var audits sync.WaitGroup
	for i, s := range t.sides() {
		audits.Go(func() { found[i] = s.audit(ctx) })
	}
	found[2] = t.progress(ctx)
	audits.Wait()
	all.Details = map[string]transport.Setting{}
	for _, f := range found {
		maps.Copy(all.Details, f.Details)
		all.Risks = append(all.Risks, f.Risks...)
		all.Losses = append(all.Losses, f.Losses...)
		all.Settings = append(all.Settings, f.Settings...)
		all.Progress = append(all.Progress, f.Progress...)
	}
	slices.Sort(all.Risks)
	slices.Sort(all.Losses)
	return all
}

func (s *side) audit(ctx context.Context) (found transport.Findings) {
	if auditor, ok := transport.As[transport.Auditor](s.Transport); ok {
		found = auditor.Audit(ctx)
	}
	for name, g := range s.groups.Range {
		if err := g.(*groupState).failing(); err != nil {
			found.Losses = append(found.Losses, fmt.Sprintf("group %s cannot receive from %s: %v", name, s, err))
		}
	}
	return found
}

// progress has no counts in its risks, because the bus logs each new text.
func (t *Transport) progress(ctx context.Context) (found transport.Findings) {
	if err := t.other.Check(ctx); err != nil {
		return transport.Findings{Losses: []string{fmt.Sprintf("%s is unavailable: %v", t.other, err)}}
	}
	for name, value := range t.other.groups.Range {
		g, state := value.(*groupState), "is drained"
		// A backlog may omit what is in flight, so the receivers must be quiet too.
		if n, err := t.other.backlog(ctx, g.src); n > 0 || g.delivering.Load() > 0 || time.Since(*g.active.Load()) < t.cfg.QuietPeriod {
			state = "is not drained yet"
		} else if err != nil || g.failing() != nil {
			state = "has an unknown backlog"
		}
		text := fmt.Sprintf("changing brokers: %s %s for group %s", t.other, state, name)
		found.Risks = append(found.Risks, text)
		found.Progress = append(found.Progress, text)
		if g.src.Ordered {
			found.Risks = append(found.Risks, fmt.Sprintf("changing brokers: order does not span brokers; let group %s catch up before its publishers swap SendTo", name))
		}
	}
	return found
}
