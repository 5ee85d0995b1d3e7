package redis

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

type streamGroup struct{ stream, group string }

// Declare implements transport.Declarer. A new group starts at the oldest entry.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	_, err := t.declare(ctx, src)
	return err
}

func (t *Transport) declare(ctx context.Context, src transport.Source) (streams []string, err error) {
	err = cmp.Or(t.invalid, broker.CheckSource(src))
	for _, topic := range src.Topics {
		err = cmp.Or(err, t.checkKey(topic))
	}
	if err != nil {
		return nil, err
	}
	if err := t.checkPermissions(ctx, src); err != nil {
		return nil, classify(err)
	}
	keys := []string{t.patternsKey(src.Group), t.groupsKey(), t.stateKey("deleted")} // not that of a part, which is in another slot
	existed, err := t.scripts.declare.Eval(ctx, t.client, keys, append([]string{src.Group, t.upgradeField(src.Group)}, src.Topics...)).Bool()
	if err != nil {
		return nil, classify(fmt.Errorf("write keys %s: %w", keys, err))
	}
	wildcards, _ := splitPatterns(src.Topics)
	if !existed && broker.WasDeclared(transport.Source{Topics: wildcards, Declared: src.Declared}) { // createGroups knows only the streams that a source names
		t.auditor.Lost(ctx, "group %s disappeared and was created again; unread entries may be lost; %s", src.Group, broker.ResendAdvice)
	}
	streams, err = t.joinStreams(ctx, src, nil)
	return streams, classify(err)
}

// joinStreams creates the group on its streams that are not in known, and returns those.
func (t *Transport) joinStreams(ctx context.Context, src transport.Source, known []string) (added []string, err error) {
	streams, err := t.groupStreams(ctx, src)
	if streams = without(streams, known); err != nil || len(streams) == 0 {
		return nil, err
	}
	if t.hasParts() {
		return t.joinParts(ctx, src, streams)
	}
	others, err := t.wildcardGroups(ctx, src.Group, streams)
	if err != nil {
		return nil, err
	}
	for part := range slices.Chunk(streams, streamsPerScript) {
		if part, err = t.permittedStreams(ctx, src, part); err == nil {
			part, err = t.createGroups(ctx, src, part, others)
		}
		if err != nil {
			return nil, err
		}
		added = append(added, part...)
	}
	return added, nil
}

func hasWildcard(patterns []string) bool { return slices.ContainsFunc(patterns, transport.IsPattern) }

// splitPatterns separates wildcards from plain topics.
func splitPatterns(patterns []string) (wildcards, topics []string) {
	for _, pattern := range patterns {
		if transport.IsPattern(pattern) {
			wildcards = append(wildcards, pattern)
		} else {
			topics = append(topics, pattern)
		}
	}
	return wildcards, topics
}

// groupStreams returns the streams that any instance of the group has subscribed to.
func (t *Transport) groupStreams(ctx context.Context, src transport.Source) (streams []string, _ error) {
	if t.cfg.Stream != "" || t.stream != "" {
		return []string{cmp.Or(t.stream, t.streamKey(""))}, nil
	}
	patterns, err := t.client.SMembers(ctx, t.patternsKey(src.Group)).Result()
	if err != nil {
		return nil, err
	}
	wildcards, topics := splitPatterns(broker.Union(patterns, src.Topics))
	if len(wildcards) > 0 {
		published, err := t.listedTopics(ctx)
		if err != nil {
			return nil, err
		}
		found, err := t.discover(ctx, wildcards, published)
		if err != nil {
			return nil, fmt.Errorf("search for streams of .NET CAP: %w", err)
		}
		t.noteUnlisted(src.Group, found, slices.Concat(published, topics))
		topics = broker.Union(topics, slices.DeleteFunc(append(published, found...), func(topic string) bool {
			return transport.IsPattern(topic) || !broker.MatchAny(wildcards, topic)
		}))
	}
	for _, topic := range topics {
		streams = append(streams, t.streamKey(topic))
	}
	return streams, nil
}

func (t *Transport) listedTopics(ctx context.Context) ([]string, error) {
	topics, err := t.client.SMembers(ctx, t.topicsKey()).Result()
	if err != nil {
		return nil, fmt.Errorf("read key %s: %w", t.topicsKey(), err)
	}
	return topics, nil
}

// wildcardGroups returns the wildcards of the other groups. A paused or stopped group cannot
// discover a stream, which would be trimmed without it, so whoever joins one does so for all.
func (t *Transport) wildcardGroups(ctx context.Context, own string, streams []string) (map[string][]string, error) {
	groups, err := t.client.SMembers(ctx, t.groupsKey()).Result()
	if err != nil {
		return nil, err
	}
	pipe := t.client.Pipeline()
	patterns := make([]*goredis.StringSliceCmd, len(groups))
	for i, group := range groups {
		patterns[i] = pipe.SMembers(ctx, t.patternsKey(group))
	}
	if _, err := pipe.Exec(ctx); err != nil {
		return nil, fmt.Errorf("read keys %s: %w", t.patternsKey("*"), err)
	}
	joining := make([]string, len(streams))
	for i, stream := range streams {
		joining[i] = strings.TrimPrefix(stream, t.cfg.Prefix)
	}
	others, listed := map[string][]string{}, sync.OnceValues(func() ([]string, error) { return t.listedTopics(ctx) })
	for i, group := range groups {
		if wildcards, topics := splitPatterns(patterns[i].Val()); group != own && len(wildcards) > 0 {
			published, err := listed()
			if err != nil {
				return nil, err
			}
			others[group] = wildcards
			t.noteUnlisted(group, joining, slices.Concat(published, topics))
		}
	}
	return others, nil
}

// requires reports whether a source names a stream, rather than reaching it through a wildcard
// or another instance's subscription.
func (t *Transport) requires(src transport.Source, stream string) bool {
	return t.cfg.Stream != "" || slices.Contains(src.Topics, strings.TrimPrefix(stream, t.cfg.Prefix))
}

// wasDeclared reports whether an earlier process has created the source's group on a stream that the source names.
func (t *Transport) wasDeclared(src transport.Source, stream string) bool {
	if t.cfg.Stream != "" {
		return broker.WasDeclared(src)
	}
	return t.requires(src, stream) && slices.Contains(src.Declared, strings.TrimPrefix(stream, t.cfg.Prefix))
}

// permittedStreams leaves out the streams that the user may not read, so that the others are served.
func (t *Transport) permittedStreams(ctx context.Context, src transport.Source, streams []string) (permitted []string, _ error) {
	uses := make([]keyUse, len(streams))
	for i, stream := range streams {
		uses[i] = keyUse{streamRole(src), stream}
	}
	denied, err := t.deniedCommands(ctx, uses)
	if err != nil {
		return nil, err
	}
	for i, stream := range streams {
		key := streamGroup{stream, src.Group}
		switch {
		case denied[i] == "":
			t.denied.Delete(key)
			permitted = append(permitted, stream)
		case t.requires(src, stream):
			return nil, deniedError(denied[i], stream)
		default:
			t.declared.Delete(key)
			if _, known := t.denied.Swap(key, true); !known {
				t.cfg.Logger.ErrorContext(ctx, "a subscribed stream is skipped because the Redis user may not read it",
					slog.String("stream", stream), slog.String("group", src.Group))
			}
		}
	}
	return permitted, nil
}

// createGroups creates the source's group and the matching others on streams, and returns the
// streams that the source can read.
func (t *Transport) createGroups(ctx context.Context, src transport.Source, streams []string, others map[string][]string) (joined []string, _ error) {
	if len(streams) == 0 {
		return nil, nil
	}
	keys, groups := []string{t.deletedKey()}, []string{}
	existed := map[string]bool{} // read first, because other receivers declare meanwhile
	for _, stream := range streams {
		_, declaredHere := t.declared.Load(streamGroup{stream, src.Group})
		existed[stream] = declaredHere || t.wasDeclared(src, stream)
		keys = append(keys, stream)
		groups = append(groups, src.Group)
		for group, wildcards := range others {
			if broker.MatchAny(wildcards, strings.TrimPrefix(stream, t.cfg.Prefix)) {
				keys = append(keys, stream)
				groups = append(groups, group)
			}
		}
	}
	var args []any
	for i, group := range groups {
		start := ""
		if t.isUnlisted(streamGroup{keys[i+1], group}) {
			start = t.upgradeField(group)
		}
		args = append(args, group, start)
	}
	reply, err := t.eval(ctx, t.client, t.scripts.join, keys, args...).Slice()
	if err != nil {
		return nil, fmt.Errorf("create the group on stream %s: %w", streams[0], err)
	}
	t.reportLosses(ctx, reply)
	for i, stream := range keys[1:] {
		failure := item[string](item[[]any](reply, 1), i)
		switch {
		case strings.HasPrefix(failure, "WRONGTYPE") && !t.requires(src, stream):
			continue // the key holds no messages, and its publisher reports that
		case failure != "" && !strings.HasPrefix(failure, "BUSYGROUP"):
			return nil, setupError(fmt.Sprintf("stream %s: %s", stream, failure))
		case groups[i] != src.Group:
			continue
		case failure == "" && existed[stream]:
			t.auditor.Lost(ctx, "stream %s or its group %s disappeared and was created again; unread entries may be lost; %s", stream, src.Group, broker.ResendAdvice)
		}
		t.declared.Store(streamGroup{stream, src.Group}, true)
		joined = append(joined, stream)
	}
	return joined, nil
}
