package redis

import (
	"context"
	"fmt"
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

const (
	acceptLoss = "or set Config.AllowLoss if messages may be lost"
	needsInfo  = "without INFO, a sender sees neither the replicas nor the settings that lose messages; grant +info, +config|get and +wait, " + acceptLoss

	appendOnly     = "appendonly"
	appendFsync    = "appendfsync"
	rewriteNoFsync = "no-appendfsync-on-rewrite"
	evictionPolicy = "maxmemory-policy"
)

var (
	errNoInfo   = setupError(needsInfo)
	errNoConfig = setupError("without CONFIG GET, a sender cannot see whether the server has appendonly yes and appendfsync always; " +
		"enable CONFIG and grant +config|get, " + acceptLoss + ", and then Config.Replicas to still wait for a replica")
)

// A requirement lists the values of a setting with which Redis keeps what it has confirmed.
type requirement struct {
	name string
	safe []string // the first is the one to advise
}

func requirements() []requirement {
	return []requirement{
		// A replica is no substitute: a primary that restarts empty also empties its replicas.
		{appendOnly, []string{"yes"}},
		// With everysec, a write is confirmed from memory while the previous flush lasts.
		{appendFsync, []string{"always"}},
		{rewriteNoFsync, []string{"no"}},
		// These evict only keys that expire, which streams do not.
		{evictionPolicy, []string{"noeviction", "volatile-lru", "volatile-lfu", "volatile-lrm", "volatile-random", "volatile-ttl"}},
	}
}

// settings holds the values that a server shows, by name. A hosted server may hide any of them.
type settings map[string]string

// readSettings returns the settings of the requirements. info describes the same node.
func readSettings(ctx context.Context, node *goredis.Client, info serverInfo) (settings, error) {
	shown := settings{evictionPolicy: info["maxmemory_policy"]}
	for _, r := range requirements() {
		if shown[r.name] != "" {
			continue
		}
		values, err := node.ConfigGet(ctx, r.name).Result()
		if refusal, refused := refusalOf(err); refused && (refusal.code == "" || !refusal.transient) {
			break // hosted servers have no common code for a hidden command
		}
		if err != nil {
			return shown, err
		}
		shown[r.name] = values[r.name]
	}
	return shown, nil
}

// hidesAny reports whether the setting of a requirement is unknown.
func (s settings) hidesAny() bool {
	return slices.ContainsFunc(requirements(), func(r requirement) bool { return s[r.name] == "" })
}

// unmet returns the requirements whose setting is shown with another value.
func (s settings) unmet() []requirement {
	return slices.DeleteFunc(requirements(), func(r requirement) bool { return s[r.name] == "" || slices.Contains(r.safe, s[r.name]) })
}

// refusal returns an error with the commands that meet all requirements, or nil if they are met.
func (s settings) refusal() error {
	var found, arguments, options []string
	for _, r := range s.unmet() {
		found = append(found, r.name+" "+s[r.name])
		arguments = append(arguments, r.name+" "+r.safe[0])
		options = append(options, "--"+r.name+" "+r.safe[0])
	}
	if len(found) == 0 {
		return nil
	}
	// A server that is restarted with appendonly yes can start empty, because it ignores its snapshot.
	return setupError(fmt.Sprintf("the server can lose confirmed messages with %s; run `redis-cli CONFIG SET %s`, "+
		"and from then on start it with `redis-server %s`, %s",
		strings.Join(found, " and "), strings.Join(arguments, " "), strings.Join(options, " "), acceptLoss))
}

// verifyDurability refuses servers that lose confirmed messages. info describes the primary.
func (t *Transport) verifyDurability(ctx context.Context, info serverInfo, sends bool) error {
	if t.cfg.AllowLoss {
		return nil
	}
	node, err := t.primary(ctx)
	if err != nil {
		return err
	}
	if err := checkDurability(ctx, node, info, sends); err != nil || !t.cfg.Sharded {
		return err
	}
	return t.client.(*goredis.ClusterClient).ForEachMaster(ctx, func(ctx context.Context, node *goredis.Client) error {
		text, err := node.Info(ctx).Result()
		if _, answered := refusalOf(err); err != nil && !answered {
			return nil // a shard that is down must not hold up the others
		}
		return checkDurability(ctx, node, parseInfo(text), sends)
	})
}

// checkDurability refuses a node whose settings are unsafe. Only a user who sends must be able to see them all.
func checkDurability(ctx context.Context, node *goredis.Client, info serverInfo, sends bool) error {
	shown, err := readSettings(ctx, node, info)
	if err != nil {
		return err
	}
	if sends && shown.hidesAny() {
		return errNoConfig
	}
	return shown.refusal()
}
