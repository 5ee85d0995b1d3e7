package capshard

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// announceGrace is how much longer Start waits for the shards if it needs all of them.
const announceGrace = 20 * time.Second

// startup puts the home bus's Start in the middle of those of the shards. They first announce their
// subscriptions, because running instances get a new topic as soon as the home bus declares its queues.
type startup struct {
	announced    chan error // gets one result from each shard
	homeRuns     chan struct{}
	extendsOrder atomic.Bool

	mu       sync.Mutex
	pending  map[string]bool // the shards without a result
	failures error
}

func newStartup(shards []*shardTransport) *startup {
	up := &startup{announced: make(chan error, len(shards)), homeRuns: make(chan struct{}), pending: map[string]bool{}}
	for _, t := range shards {
		t.startup = up
		up.pending[t.name] = true
	}
	return up
}

// awaitHome reports a shard's result, unless it has one, and waits until the home bus runs.
func (up *startup) awaitHome(ctx context.Context, shard string, result error) error {
	up.mu.Lock()
	if up.pending[shard] {
		delete(up.pending, shard)
		up.failures = errors.Join(up.failures, result)
		up.announced <- result
	}
	up.mu.Unlock()
	select {
	case <-up.homeRuns:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// awaitAnnouncements waits until enough shards have stored the instance's report, and returns how many have answered. If the
// program adds a handler to an order, it waits for all of them: in a shard without the report, the running instances would
// store that handler's messages out of their place.
func (up *startup) awaitAnnouncements(ctx context.Context, expected int) (int, error) {
	shards := cap(up.announced)
	read, err := awaitShards(ctx, up.announced, expected, shards)
	if !up.extendsOrder.Load() {
		return read, err
	}
	ctx, cancel := context.WithTimeout(ctx, announceGrace)
	defer cancel()
	for ; err == nil && read < shards; read++ {
		select {
		case err = <-up.announced:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	up.mu.Lock()
	defer up.mu.Unlock()
	switch {
	case up.failures != nil:
		err = up.failures
	case err != nil:
		err = fmt.Errorf("wait for %q: %w; give Start at least 15s", slices.Sorted(maps.Keys(up.pending)), err)
	default:
		return read, nil
	}
	return read, fmt.Errorf("running instances must first learn of a new handler in an order, in every shard: %w", err)
}
