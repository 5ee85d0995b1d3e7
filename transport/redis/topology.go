package redis

import (
	"context"
	"slices"

	goredis "github.com/redis/go-redis/v9"
)

// ownersOnly is a hook that hides the shards without slots from a cluster's client, so that
// ForEachMaster visits only nodes that can have streams. Redis lists a failed primary as such a
// shard for as long as it is down.
type ownersOnly struct{}

func (ownersOnly) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		err := next(ctx, cmd)
		if shards, ok := cmd.(*goredis.ClusterShardsCmd); ok {
			shards.SetVal(slices.DeleteFunc(shards.Val(), func(s goredis.ClusterShard) bool { return len(s.Slots) == 0 }))
		}
		return err
	}
}

func (ownersOnly) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (ownersOnly) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}
