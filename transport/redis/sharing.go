package redis

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// sharing is what a transport knows about the streams and groups that .NET CAP uses too.
type sharing struct {
	unlisted sync.Map // by streamGroup, whether only the search of discover leads to the stream
	seen     sync.Map // by group, the time at which maintain.lua last found CAP's consumer
	ordered  sync.Map // by ordered group, the *sync.Once of its warning
}

// noteShared takes the groups that maintain.lua returns.
func (t *Transport) noteShared(ctx context.Context, groups []any) {
	for _, group := range groups {
		t.sharing.seen.Store(group, time.Now())
		if warning, ok := t.sharing.ordered.Load(group); ok {
			warning.(*sync.Once).Do(func() {
				t.cfg.Logger.WarnContext(ctx, "an ordered group is shared with .NET CAP, so both can handle a message, and in any order", slog.Any("group", group))
			})
		}
	}
}

func (t *Transport) isShared(group any) bool {
	seen, ok := t.sharing.seen.Load(group)
	return ok && time.Since(seen.(time.Time)) < 2*maintenanceIntervals*t.cfg.RefreshInterval+time.Minute
}

func (t *Transport) sharingRisks() (risks []string) {
	for group := range t.sharing.ordered.Range {
		if t.isShared(group) {
			risks = append(risks, fmt.Sprintf(".NET CAP has read in the ordered group %s within the last hour; while it runs, both can handle a message, "+
				"and in any order; stop CAP, or use subscribe.Unordered", group))
		}
	}
	slices.Sort(risks)
	return risks
}

// stranded returns the entries that a stopping receiver would leave pending in a shared group.
// CAP never reads those of another consumer, and Redis cannot make an entry new again.
func (r *reader) stranded(ctx context.Context, held []record) []record {
	if len(held) == 0 && len(r.surplus) == 0 {
		return nil
	}
	if !r.cfg.DotNetCAP && !r.isShared(r.src.Group) {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = r.maintainGroup(ctx, r.src.Group, hasCapacity)
		if !r.isShared(r.src.Group) { // CAP may just have joined
			return nil
		}
	}
	for limit := len(held) + r.src.Window; len(r.surplus) > 0 && len(held) < limit; {
		more, err := r.readBacklog(ctx, readAbandoned, &r.surplus, limit-len(held))
		if err != nil {
			break // they stay pending, as after a crash
		}
		held = append(held, more...)
	}
	slices.SortFunc(held, func(a, b record) int { return compareIDs(a.ID, b.ID) })
	return held
}
