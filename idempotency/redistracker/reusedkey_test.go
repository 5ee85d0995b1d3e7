package redistracker_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/idempotency/redistracker"
	"github.com/capbus/gocap/internal/testkit/testbuffer"
)

// lateClient confirms a claim after a minute, and reports the key of each command.
type lateClient struct {
	redis.UniversalClient

	keys chan string
}

func (c lateClient) SetNX(_ context.Context, key string, _ any, _ time.Duration) *redis.BoolCmd {
	c.keys <- key
	time.Sleep(time.Minute)
	return redis.NewBoolResult(true, nil)
}

func (c lateClient) Eval(_ context.Context, _ string, keys []string, _ ...any) *redis.Cmd {
	c.keys <- keys[0]
	return redis.NewCmdResult(int64(1), nil)
}

func TestKeyOfAnAbandonedCallMayBeOverwritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := lateClient{keys: make(chan string, 2)}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var request testbuffer.Request
		if redistracker.New(client, redistracker.Config{}).Once(ctx, request.String("order"), nothing) == nil {
			t.Error("Once succeeded without a claim")
		}
		request.End()
		claimed := <-client.keys
		if released := <-client.keys; released != claimed {
			t.Errorf("it claimed %s, but released %s", claimed, released)
		}
	})
}
