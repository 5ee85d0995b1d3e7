package redis

import (
	"context"
	_ "embed"
	"fmt"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// luaFields defines a function that turns a list of names and values into a table.
const luaFields = `
local function fields(list)
  local result = {}
  for i = 1, #list, 2 do result[list[i]] = list[i + 1] end
  return result
end
`

//go:embed maintain.lua
var maintainScript string

// maintain trims a stream, and reports entries that something else has deleted too early.
func (t *Transport) maintain(ctx context.Context, stream string) error {
	retention := t.cfg.Retention.Milliseconds()
	if t.cfg.Retention < 0 {
		retention = -1
	}
	keys := []string{stream, t.stateKey("deleted")}
	groups, err := t.client.Eval(ctx, scriptHeader+luaFields+maintainScript, keys, retention).StringSlice()
	if err != nil {
		return fmt.Errorf("trim stream %s: %w", stream, err)
	}
	for _, group := range groups {
		t.auditor.Lost(ctx, "another client deleted entries of stream %s that group %s may not have received", stream, group)
	}
	return nil
}

// maintainGroup maintains the streams of a declared group or, given "", of all.
func (t *Transport) maintainGroup(ctx context.Context, group string) error {
	for key := range t.declared.Range {
		if declared := key.(streamGroup); group == "" || declared.group == group {
			if err := t.maintain(ctx, declared.stream); err != nil {
				return err
			}
		}
	}
	return nil
}

// Audit implements transport.Auditor.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	return t.auditor.Audit(ctx, t.inspect)
}

func (t *Transport) inspect(ctx context.Context) (risks []string, err error) {
	if t.invalid != nil {
		return nil, t.invalid
	}
	if err := t.maintainGroup(ctx, ""); err != nil {
		return nil, err
	}
	info, err := t.info(ctx)
	if err != nil {
		return nil, err
	}
	t.readSizeLimit(ctx)
	if policy := info["maxmemory_policy"]; strings.HasPrefix(policy, "allkeys") && info["maxmemory"] != "0" {
		risks = append(risks, "Redis can evict streams with maxmemory-policy "+policy+"; set it to noeviction")
	}
	if replicas := info["connected_slaves"]; replicas != "" && replicas != "0" {
		risks = append(risks, "Redis replicates asynchronously, so a failover can lose the latest messages")
	}
	if info["aof_enabled"] == "0" {
		return append(risks, "Redis loses messages in a crash because appendonly is off; turn it on"), nil
	}
	node, err := t.primary(ctx)
	if err != nil {
		return risks, err
	}
	settings, err := node.ConfigGet(ctx, "appendfsync").Result()
	if mode := settings["appendfsync"]; err == nil && mode != "always" {
		risks = append(risks, "Redis loses the latest messages in a power failure with appendfsync "+mode+"; set it to always")
	}
	return risks, err
}

// primary returns a client of the server that holds the streams.
func (t *Transport) primary(ctx context.Context) (goredis.Cmdable, error) {
	if cluster, ok := t.client.(*goredis.ClusterClient); ok {
		return cluster.MasterForKey(ctx, t.topicsKey())
	}
	return t.client, nil
}

func (t *Transport) info(ctx context.Context) (map[string]string, error) {
	node, err := t.primary(ctx)
	if err != nil {
		return nil, broker.Unavailable(err)
	}
	text, err := node.Info(ctx).Result()
	info := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		info[name] = value
	}
	return info, err
}
