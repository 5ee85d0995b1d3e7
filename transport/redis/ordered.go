package redis

import (
	"context"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport/internal/broker"
)

// An ordered group does not use XREADGROUP, because a lost reply or a read by a former
// receiver would leave a gap. The holder of a lease reads with XREAD, and moves the group's
// position as entries are acknowledged.

const acquireScript = scriptHeader + `
if (redis.call('GET', KEYS[1]) or ARGV[1]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return 1`

const requireLease = scriptHeader + `
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return redis.error_reply('ERR the lease of the ordered group has expired') end
`

const expireScript = requireLease + `return redis.call('PEXPIRE', KEYS[1], ARGV[2])`

// Entries are pending only if the group was not ordered before.
const commitScript = requireLease + `
repeat
  local pending = redis.call('XPENDING', KEYS[2], ARGV[2], '-', ARGV[3], 1000)
  for _, entry in ipairs(pending) do redis.call('XACK', KEYS[2], ARGV[2], entry[1]) end
until #pending == 0
return redis.call('XGROUP', 'SETID', KEYS[2], ARGV[2], ARGV[3])`

// positionScript returns the id up to which the group has acknowledged every entry.
const positionScript = scriptHeader + luaFields + `
local oldest = redis.call('XPENDING', KEYS[1], ARGV[1])[2]
if oldest then
  local previous = redis.call('XREVRANGE', KEYS[1], '(' .. oldest, '-', 'COUNT', 1)[1]
  return previous and previous[1] or '0-0'
end
for _, reply in ipairs(redis.call('XINFO', 'GROUPS', KEYS[1])) do
  local group = fields(reply)
  if group.name == ARGV[1] then return group['last-delivered-id'] end
end`

func (r *reader) leaseKey() string { return r.stateKey("lease:" + r.src.Group) }

// acquireLease waits until this receiver is the active one of its group.
func (r *reader) acquireLease(ctx context.Context) error {
	for {
		acquired, err := r.client.Eval(ctx, acquireScript, []string{r.leaseKey()}, r.id, r.cfg.Lease.Milliseconds()).Bool()
		if err != nil || acquired {
			return err
		}
		if err := broker.Sleep(ctx, r.cfg.RefreshInterval); err != nil {
			return err
		}
	}
}

func (r *reader) renewLease(ctx context.Context, _ []record) error {
	return r.client.Eval(ctx, expireScript, []string{r.leaseKey()}, r.id, r.cfg.Lease.Milliseconds()).Err()
}

func (r *reader) releaseLease(ctx context.Context, _ []record) {
	r.client.Eval(ctx, expireScript, []string{r.leaseKey()}, r.id, 0) // on failure it expires later
}

func (r *reader) readInOrder(ctx context.Context, limit int, block time.Duration) (_ []record, err error) {
	args := slices.Clone(r.streams)
	for _, stream := range r.streams {
		if r.cursors[stream] == "" {
			if r.cursors[stream], err = r.client.Eval(ctx, positionScript, []string{stream}, r.src.Group).Text(); err != nil {
				return nil, err
			}
		}
		args = append(args, r.cursors[stream])
	}
	read, err := records(r.client.XRead(ctx, &goredis.XReadArgs{Streams: args, Count: int64(limit), Block: block}).Result())
	for _, rec := range read {
		r.cursors[rec.stream] = rec.ID
	}
	return read, err
}

func (r *reader) commit(ctx context.Context, acked []record) error {
	return r.perStream(ctx, acked, func(pipe goredis.Pipeliner, stream string, ids []string) {
		pipe.Eval(ctx, commitScript, []string{r.leaseKey(), stream}, r.id, r.src.Group, ids[len(ids)-1])
	})
}
