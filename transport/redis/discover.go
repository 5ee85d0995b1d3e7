package redis

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport/internal/broker"
)

// .NET CAP does not list its topics in topicsKey, so wildcards find its streams with SCAN. Only a
// stream with CAP's entries counts: one of another application must not be read. CAP keeps every
// entry, and release 0.2.0 left such streams alone. So they are not trimmed, and a group of that
// release reads them from its upgrade on.

const (
	keysPerScan = 1000
	// With Config.DotNetCAP, a search continues for this fraction of a RefreshInterval. Otherwise
	// it makes one call.
	scanShare = 20
	// A server that has denied SCAN is asked again after this many refresh intervals.
	deniedIntervals = 60
)

// discovery is the search that the groups of a transport share.
type discovery struct {
	refusal atomic.Pointer[error] // of the last step

	mu        sync.Mutex
	wildcards []string
	cursors   map[string]uint64 // by node
	due       time.Time
	topics    []string // sorted
}

// discover continues the search if that is due, and returns all the topics that it has found.
func (t *Transport) discover(ctx context.Context, wildcards, listed []string) ([]string, error) {
	d := &t.discovery
	d.mu.Lock()
	defer d.mu.Unlock()
	if all := broker.Union(d.wildcards, wildcards); len(all) > len(d.wildcards) {
		d.wildcards = all
		d.due = time.Time{}
	}
	began := time.Now()
	if began.Before(d.due) {
		return d.topics, nil
	}
	err := t.search(ctx, broker.Union(listed, d.topics))
	d.due = began.Add(t.cfg.RefreshInterval)
	if _, refused := refusalOf(err); !refused {
		d.refusal.Store(nil)
		return d.topics, err
	}
	// The streams that are known can still be read.
	if commandDenied(err) {
		d.due = began.Add(deniedIntervals * t.cfg.RefreshInterval)
	}
	if d.refusal.Swap(&err) == nil && t.cfg.DotNetCAP {
		t.cfg.Logger.WarnContext(ctx, "wildcards cannot find the streams of .NET CAP", slog.Any("err", explain(err)))
	}
	return d.topics, nil
}

// search advances on the nodes that can have streams. A hash tag in the prefix puts them on one.
func (t *Transport) search(ctx context.Context, known []string) error {
	var nodes sync.Map
	add := func(_ context.Context, node *goredis.Client) error { nodes.Store(node, true); return nil }
	node, err := t.primary(ctx)
	if err == nil && t.cfg.Sharded {
		err = t.client.(*goredis.ClusterClient).ForEachMaster(ctx, add)
	} else if err == nil {
		err = add(ctx, node)
	}
	cursors := map[string]uint64{}
	defer func() { t.discovery.cursors = cursors }()
	for key := range nodes.Range {
		node, began := key.(*goredis.Client), time.Now()
		cursor := t.discovery.cursors[node.Options().Addr]
		for more := true; more && err == nil; {
			cursor, err = t.scan(ctx, node, cursor, known)
			more = cursor != 0 && t.cfg.DotNetCAP && time.Since(began) < t.cfg.RefreshInterval/scanShare
		}
		cursors[node.Options().Addr] = cursor
	}
	return err
}

var globCharacter = regexp.MustCompile(`[*?[\]\\]`)

// scan examines the keys at a cursor, and returns the next one.
func (t *Transport) scan(ctx context.Context, node *goredis.Client, cursor uint64, known []string) (uint64, error) {
	d := &t.discovery
	keys, next, err := node.ScanType(ctx, cursor, globCharacter.ReplaceAllString(t.cfg.Prefix, `\$0`)+"*", keysPerScan, "stream").Result()
	t.followPrimary(ctx, err)
	if err != nil {
		return cursor, fmt.Errorf("SCAN: %w", err)
	}
	keys = slices.DeleteFunc(keys, func(key string) bool {
		topic := strings.TrimPrefix(key, t.cfg.Prefix)
		_, isKnown := slices.BinarySearch(known, topic)
		return isKnown || t.checkKey(topic) != nil || !broker.MatchAny(d.wildcards, topic)
	})
	together := streamsPerScript
	if t.cfg.Sharded {
		together = 1
	}
	for part := range slices.Chunk(keys, together) {
		topics, err := t.recognize(ctx, part)
		if err != nil {
			return cursor, err
		}
		d.topics = broker.Union(d.topics, topics)
	}
	return next, nil
}

// recognize returns the topics of the streams that CAP writes to.
func (t *Transport) recognize(ctx context.Context, streams []string) (topics []string, _ error) {
	uses := make([]keyUse, len(streams))
	for i, stream := range streams {
		uses[i] = keyUse{roleUnknown, stream}
	}
	denied, err := t.deniedCommands(ctx, uses)
	if err != nil {
		return nil, err
	}
	var permitted []string
	for i, stream := range streams {
		if denied[i] == "" {
			t.denied.Delete(streamGroup{stream: stream})
			permitted = append(permitted, stream)
		} else if t.cfg.DotNetCAP {
			t.denied.Store(streamGroup{stream: stream}, true)
		}
	}
	if len(permitted) == 0 {
		return nil, nil
	}
	reply, err := t.eval(ctx, t.client, t.scripts.recognize, permitted).Slice()
	for i, stream := range permitted {
		topic, named := strings.TrimPrefix(stream, t.cfg.Prefix), item[[]any](reply, i)
		if topic != "" && (slices.Contains(named, any(stream)) || slices.Contains(named, any(topic))) {
			topics = append(topics, topic)
		}
	}
	return topics, err
}

// noteUnlisted records which topics a group reaches only through the search: those that are not named.
func (t *Transport) noteUnlisted(group string, topics, named []string) {
	slices.Sort(named)
	for _, topic := range topics {
		_, isNamed := slices.BinarySearch(named, topic)
		t.sharing.unlisted.Store(streamGroup{t.streamKey(topic), group}, !isNamed && t.cfg.Stream == "")
	}
}

func (t *Transport) isUnlisted(at streamGroup) bool {
	unlisted, _ := t.sharing.unlisted.Load(at)
	return unlisted == true
}

// upgradeField names the field of the hash in which declare.lua keeps the time of a group's upgrade.
func (t *Transport) upgradeField(group string) string { return t.stateKey("upgraded:" + group) }

func (t *Transport) discoveryRisks() []string {
	if err := t.discovery.refusal.Load(); err != nil && t.cfg.DotNetCAP {
		return []string{"wildcards cannot find the streams of .NET CAP: " + explain(*err).Error()}
	}
	return nil
}
