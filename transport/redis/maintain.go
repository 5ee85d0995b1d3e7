package redis

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

// maintainGroup trims the streams of a declared group or, given "", of all, and reports entries
// that something else has deleted too early.
func (t *Transport) maintainGroup(ctx context.Context, group string, memory memoryState) error {
	retention := cmp.Or(t.cfg.Retention, defaultRetention).Milliseconds()
	if t.cfg.Retention < 0 {
		retention = -1
	}
	trimmed := map[string]bool{}
	for key := range t.declared.Range {
		if at := key.(streamGroup); !t.isUnlisted(at) {
			trimmed[at.stream] = true
		}
	}
	for streams := range slices.Chunk(streamsOf(&t.declared, group), streamsPerScript) {
		retentions := make([]any, len(streams))
		for i, stream := range streams {
			retentions[i] = retention
			if !trimmed[stream] {
				retentions[i] = -1
			}
		}
		reply, err := t.eval(ctx, t.client, t.scripts.maintain, append([]string{t.deletedKey()}, streams...), append(retentions, memory == full)...).Slice()
		if err != nil {
			return fmt.Errorf("trim streams: %w", err)
		}
		t.reportLosses(ctx, reply)
		t.noteShared(ctx, item[[]any](reply, 1))
		if early := item[int64](reply, 2); early > 0 {
			t.cfg.Logger.WarnContext(ctx, "Redis is full, so entries that every group has acknowledged were deleted early; raise maxmemory",
				slog.String("group", group), slog.Int64("entries", early))
		}
	}
	return nil
}

// streamsOf returns the sorted streams of a group or, given "", of all in a set of streamGroup.
func streamsOf(set *sync.Map, group string) (streams []string) {
	for key := range set.Range {
		if member := key.(streamGroup); group == "" || member.group == group {
			streams = append(streams, member.stream)
		}
	}
	return broker.Union(streams, nil)
}

// reportLosses takes the reply of a script that includes streams.lua.
func (t *Transport) reportLosses(ctx context.Context, reply []any) {
	for loss := range slices.Chunk(item[[]any](reply, 0), 4) {
		at := streamGroup{item[string](loss, 0), item[string](loss, 1)}
		g := t.gaps.widen(at, item[string](loss, 2), item[string](loss, 3))
		t.auditor.LostMore(ctx, fmt.Sprintf("%q", at), fmt.Sprintf(
			"another client deleted entries of stream %s between the ids %s and %s that group %s may not have received", at.stream, g.from, g.to, at.group))
	}
}

// gaps merges the recent losses of each group and stream, because a publisher with MAXLEN can
// cause one with every entry.
type gaps struct {
	mu     sync.Mutex
	recent map[streamGroup]gap
}

type gap struct {
	from, to string
	detected time.Time
}

func (g *gaps) widen(at streamGroup, from, to string) gap {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.recent == nil {
		g.recent = map[streamGroup]gap{}
	}
	ids := []string{from, to}
	if previous := g.recent[at]; time.Since(previous.detected) < broker.LossVisible {
		ids = append(ids, previous.from, previous.to)
	}
	g.recent[at] = gap{slices.MinFunc(ids, compareIDs), slices.MaxFunc(ids, compareIDs), time.Now()}
	return g.recent[at]
}

func compareIDs(a, b string) int {
	numbers := func(id string) []uint64 {
		parts := make([]uint64, 2)
		_, _ = fmt.Sscanf(id, "%d-%d", &parts[0], &parts[1]) // Redis has made the id
		return parts
	}
	return slices.Compare(numbers(a), numbers(b))
}
