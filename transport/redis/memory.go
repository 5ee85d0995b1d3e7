package redis

import (
	"context"
	"fmt"
	"slices"

	goredis "github.com/redis/go-redis/v9"
)

// memoryState says whether acknowledged entries must go before their time.
type memoryState uint8

const (
	hasCapacity memoryState = iota
	full
)

// A memoryWatch notices that a server refuses writes for lack of memory. used_memory cannot show that: a refused
// message has counted while it was read, and other data can keep a working server just below its limit.
type memoryWatch struct {
	transport *Transport
	refusals  string // the server's count at the last look, which is empty if there are none
	known     bool
}

func (t *Transport) watchMemory(ctx context.Context) *memoryWatch {
	w := &memoryWatch{transport: t}
	w.state(ctx)
	return w
}

// state returns full if a write was refused since the last call, unless the user has chosen a retention.
func (w *memoryWatch) state(ctx context.Context) memoryState {
	if w.transport.cfg.Retention != 0 {
		return hasCapacity
	}
	info, err := w.transport.info(ctx, "errorstats")
	if err != nil { // a receiver's user may lack INFO
		return hasCapacity
	}
	refusals := info["errorstat_OOM"]
	refused := w.known && refusals != "" && refusals != w.refusals
	w.refusals = refusals
	w.known = true
	if refused {
		return full
	}
	return hasCapacity
}

// nameSlowestGroup adds, to the errors of a full server, the group that keeps most of the first refused stream.
func (t *Transport) nameSlowestGroup(ctx context.Context, entries []*goredis.XAddArgs, errs []error) {
	first := slices.IndexFunc(errs, func(err error) bool { return hasCode(err, "OOM") })
	if first < 0 {
		return
	}
	groups := t.client.XInfoGroups(ctx, entries[first].Stream).Val() // a publisher's user may lack XINFO
	groups = slices.DeleteFunc(groups, func(g goredis.XInfoGroup) bool { return g.Lag == 0 && g.Pending == 0 })
	if len(groups) == 0 {
		return
	}
	slowest := slices.MinFunc(groups, func(a, b goredis.XInfoGroup) int { return compareIDs(a.LastDeliveredID, b.LastDeliveredID) })
	for i, err := range errs {
		if hasCode(err, "OOM") && entries[i].Stream == entries[first].Stream {
			errs[i] = fmt.Errorf("%w Group %s is furthest behind on this stream", err, slowest.Name)
		}
	}
}
