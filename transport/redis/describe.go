package redis

import (
	"slices"
	"strconv"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/internal/util/shell"
	"github.com/capbus/gocap/transport"
)

// DescribeQueue implements transport.QueueDescriber. The patterns are deleted first, or publishers would create the group again.
func (t *Transport) DescribeQueue(src transport.Source) transport.QueueDescription {
	cli := []string{"redis-cli", "-c"}
	if node, ok := t.client.(*goredis.Client); ok && node.Options().DB != 0 {
		cli = append(cli, "-n", strconv.Itoa(node.Options().DB))
	}
	command := func(words ...string) string { return shell.Command(slices.Concat(cli, words)...) }
	commands := []string{command("DEL", t.patternsKey(src.Group))}
	wildcards, topics := splitPatterns(src.Topics)
	if t.cfg.Stream != "" {
		wildcards = nil
		topics = []string{""}
	}
	for _, topic := range topics {
		commands = append(commands, command("XGROUP", "DESTROY", t.streamKey(topic), src.Group))
	}
	if len(wildcards) > 0 { // for a stream without the group, that changes nothing
		commands = append(commands, command("SMEMBERS", t.topicsKey())+" | xargs -I{} "+command("XGROUP", "DESTROY", t.streamKey("{}"), src.Group))
	}
	return transport.QueueDescription{Name: src.Group, Delete: commands}
}
