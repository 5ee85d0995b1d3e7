package redis

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// scriptHeader lets a script run on a full server, where only consuming can free memory.
const scriptHeader = "#!lua flags=allow-oom\n"

const addPatternsScript = scriptHeader + `
for i = 2, #ARGV do redis.call('SADD', KEYS[1], ARGV[i]) end
return redis.call('SADD', KEYS[2], ARGV[1])`

const createGroupScript = scriptHeader + `return redis.pcall('XGROUP', 'CREATE', KEYS[1], ARGV[1], '0', 'MKSTREAM')`

type streamGroup struct{ stream, group string }

// Declare implements transport.Declarer. A new group starts at the oldest entry.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	_, err := t.declare(ctx, src)
	return err
}

func (t *Transport) declare(ctx context.Context, src transport.Source) (streams []string, err error) {
	err = cmp.Or(t.invalid, broker.CheckSource(src))
	for _, topic := range src.Topics {
		err = cmp.Or(err, checkReserved(topic))
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	keys := []string{t.patternsKey(src.Group), t.stateKey("groups")}
	if err := t.client.Eval(ctx, addPatternsScript, keys, append([]string{src.Group}, src.Topics...)).Err(); err != nil {
		return nil, classify(err)
	}
	streams, err = t.joinStreams(ctx, src, nil)
	return streams, classify(err)
}

// joinStreams creates the group on its streams that are not in known, and returns those.
func (t *Transport) joinStreams(ctx context.Context, src transport.Source, known []string) (added []string, err error) {
	topics, err := t.groupTopics(ctx, src)
	if err != nil {
		return nil, err
	}
	for _, topic := range topics {
		stream := t.streamKey(topic)
		if slices.Contains(known, stream) {
			continue
		}
		_, existed := t.declared.Load(streamGroup{stream, src.Group})
		err := t.client.Eval(ctx, createGroupScript, []string{stream}, src.Group).Err()
		switch {
		case err == nil && existed:
			t.auditor.Lost(ctx, "stream %s or its group %s disappeared and was created again; unread entries may be lost", stream, src.Group)
		case hasCode(err, "WRONGTYPE") && t.cfg.Stream == "" && !slices.Contains(src.Topics, topic):
			continue // the key holds no messages, and its publisher reports that
		case err != nil && !hasCode(err, "BUSYGROUP"):
			return nil, fmt.Errorf("stream %s: %w", stream, err)
		}
		if err := t.joinOtherGroups(ctx, topic, src.Group); err != nil {
			return nil, err
		}
		t.declared.Store(streamGroup{stream, src.Group}, true)
		if err := t.maintain(ctx, stream); err != nil { // reading would hide a loss
			return nil, err
		}
		added = append(added, stream)
	}
	return added, nil
}

// groupTopics returns the topics whose streams any instance of the group has subscribed to.
func (t *Transport) groupTopics(ctx context.Context, src transport.Source) ([]string, error) {
	if t.cfg.Stream != "" {
		return []string{t.cfg.Stream}, nil
	}
	patterns, err := t.client.SMembers(ctx, t.patternsKey(src.Group)).Result()
	patterns = broker.Union(patterns, src.Topics)
	if err != nil || !slices.ContainsFunc(patterns, transport.IsPattern) {
		return patterns, err
	}
	published, err := t.client.SMembers(ctx, t.topicsKey()).Result()
	return slices.DeleteFunc(broker.Union(patterns, published), func(topic string) bool {
		return transport.IsPattern(topic) || !broker.MatchAny(patterns, topic)
	}), err
}

// joinOtherGroups creates every group with a matching wildcard on a topic's stream. A paused or
// stopped group cannot discover the stream, which would otherwise be trimmed without it.
func (t *Transport) joinOtherGroups(ctx context.Context, topic, own string) error {
	groups, err := t.client.SMembers(ctx, t.stateKey("groups")).Result()
	if err != nil {
		return err
	}
	pipe := t.client.Pipeline()
	patterns := make([]*goredis.StringSliceCmd, len(groups))
	for i, group := range groups {
		patterns[i] = pipe.SMembers(ctx, t.patternsKey(group))
	}
	if _, err := pipe.Exec(ctx); err != nil {
		return err
	}
	for i, group := range groups {
		if group == own || slices.Contains(patterns[i].Val(), topic) || !broker.MatchAny(patterns[i].Val(), topic) {
			continue
		}
		err := t.client.Eval(ctx, createGroupScript, []string{t.streamKey(topic)}, group).Err()
		if err != nil && !hasCode(err, "BUSYGROUP") {
			return err
		}
	}
	return nil
}
