package redis

import (
	"context"
	"fmt"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
)

// Backlog implements transport.BacklogCounter with the group's lag and pending entries, on the
// streams that this transport has joined. With Config.Stream, that includes the entries that it
// will skip. Redis cannot tell the lag after an unread entry was deleted.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (total int, _ error) {
	if t.invalid != nil {
		return 0, t.invalid
	}
	for _, part := range t.withParts() {
		var streams []string
		for key := range part.declared.Range {
			if at := key.(streamGroup); at.group == src.Group {
				streams = append(streams, at.stream)
			}
		}
		for some := range slices.Chunk(streams, streamsPerScript) {
			n, err := part.backlog(ctx, src.Group, some)
			if err != nil {
				return 0, classify(err)
			}
			total += n
		}
	}
	return total, nil
}

func (t *Transport) backlog(ctx context.Context, group string, streams []string) (total int, _ error) {
	node, err := t.primary(ctx)
	if err != nil {
		return 0, err
	}
	pipe := node.Pipeline()
	exists, infos := make([]*goredis.IntCmd, len(streams)), make([]*goredis.XInfoGroupsCmd, len(streams))
	for i, stream := range streams {
		exists[i] = pipe.Exists(ctx, stream)
		infos[i] = pipe.XInfoGroups(ctx, stream)
	}
	_, _ = pipe.Exec(ctx) // each command has its error
	for i, stream := range streams {
		if n, err := exists[i].Result(); n == 0 && err == nil {
			continue
		}
		groups, err := infos[i].Result()
		if err != nil {
			return 0, fmt.Errorf("XINFO GROUPS %s: %w", stream, err)
		}
		at := slices.IndexFunc(groups, func(g goredis.XInfoGroup) bool { return g.Name == group })
		if at < 0 || groups[at].Lag < 0 {
			return 0, fmt.Errorf("the lag of group %s on stream %s is not known", group, stream)
		}
		total += int(groups[at].Lag + groups[at].Pending)
	}
	return total, nil
}
