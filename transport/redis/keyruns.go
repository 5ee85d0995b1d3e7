package redis

import (
	"context"
	_ "embed"
	"errors"
	"math"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// appendLua lacks the flag allow-oom, so a full server refuses it. It is sent whole, because a
// pipeline cannot react to NOSCRIPT.
//
//go:embed lua/append.lua
var appendLua string

// errNotAdded is the result of an entry that the script has certainly not added.
var errNotAdded = errors.New("the script has not added the entry")

// KeyRunLimit implements transport.KeyRunLimiter. The key run that finds out whether the user may run scripts is short.
func (t *Transport) KeyRunLimit(first *transport.Message) int {
	switch {
	case t.invalid != nil || t.evalDenied.Active() || mayExceedLimit(first):
		return 1
	case !t.evalAllowed.Load():
		return broker.MinKeyRun
	}
	return math.MaxInt
}

// sendInOrder adds the first messages with one script. It returns no result for a message that is
// invalid or refused, because sending that one by itself gives the reason.
func (t *Transport) sendInOrder(ctx context.Context, msgs []*transport.Message) []error {
	if ctx.Err() != nil || t.KeyRunLimit(msgs[0]) == 1 {
		return nil
	}
	msgs = msgs[:t.pipelineLength(msgs)]
	if i := slices.IndexFunc(msgs, func(m *transport.Message) bool { return t.Validate(m) != nil }); i >= 0 { //nolint:contextcheck // the interface has no context
		msgs = msgs[:i]
	}
	errs := t.sendValid(ctx, msgs, t.queueScript)
	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, errNotAdded) }); i >= 0 {
		return errs[:i]
	}
	return errs
}

// queueScript is a queueFunc for the entries of one stream.
func (t *Transport) queueScript(ctx context.Context, pipe goredis.Pipeliner, entries []*goredis.XAddArgs) func(int) (bool, error) {
	var args []any
	for _, entry := range entries {
		args = append(args, entry.Values.([]any)...)
	}
	script := pipe.Eval(ctx, appendLua, []string{entries[0].Stream}, args...)
	return func(i int) (bool, error) {
		added, answered := script.Val().(int64)
		if int64(i) < added {
			t.evalAllowed.Store(true)
			return true, nil
		}
		if commandDenied(script.Err()) {
			t.evalAllowed.Store(false)
			t.evalDenied.Start(maintenanceIntervals * t.cfg.RefreshInterval)
		}
		if _, refused := refusalOf(script.Err()); answered || refused {
			return false, errNotAdded
		}
		return false, script.Err()
	}
}
