package redis

import (
	"context"
	"errors"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

const (
	acceptLoss = "or set Config.AllowLoss if messages may be lost"
	needsInfo  = "without INFO, a sender sees neither the replicas nor the settings that lose messages; grant +info and +wait, " + acceptLoss
)

var (
	errLoading     = errors.New("the server is loading its data")
	errReplicaGone = errors.New("the server has lost its replica, and would lose messages in a crash; " +
		"connect a replica, set appendonly yes, " + acceptLoss)
	errNoInfo   = setupError(needsInfo)
	errVolatile = setupError("the server loses messages in a crash, because it has neither an append-only file nor a replica; " +
		"set appendonly yes, add a replica, " + acceptLoss)
)

// verifyDurability refuses servers that lose confirmed messages. info describes the primary.
func (t *Transport) verifyDurability(ctx context.Context, info serverInfo) error {
	if t.cfg.AllowLoss {
		return nil
	}
	if err := t.checkDurability(info); err != nil || !t.cfg.Sharded {
		return err
	}
	return t.client.(*goredis.ClusterClient).ForEachMaster(ctx, func(ctx context.Context, node *goredis.Client) error {
		text, _ := node.Info(ctx).Result() // a shard that is down must not hold up the others
		return t.checkDurability(parseInfo(text))
	})
}

// checkDurability accepts a setting that the server leaves out.
func (t *Transport) checkDurability(info serverInfo) error {
	switch {
	case info.evictsStreams():
		return setupError("the server can evict streams with maxmemory-policy " + info["maxmemory_policy"] + "; set it to noeviction, " + acceptLoss)
	case info["aof_enabled"] != "0", t.cfg.Replicas > 0, info.onlineReplicas() > 0:
		return nil
	case info["loading"] == "1": // the append-only file is off while it is read
		return errLoading
	case info["repl_backlog_active"] == "1": // as after a failover, which must not keep a service from starting
		return errReplicaGone
	}
	return errVolatile
}

// serverInfo is the reply to INFO.
type serverInfo map[string]string

func parseInfo(text string) serverInfo {
	info := serverInfo{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		info[name] = value
	}
	return info
}

func (i serverInfo) evictsStreams() bool {
	return strings.HasPrefix(i["maxmemory_policy"], "allkeys") && i["maxmemory"] != "0"
}

// onlineReplicas leaves out those that are still copying the data, and so acknowledge nothing.
func (i serverInfo) onlineReplicas() (n int) {
	for name, value := range i {
		if strings.HasPrefix(name, "slave") && strings.Contains(value, "state=online") {
			n++
		}
	}
	return n
}
