package rollout

import (
	"context"

	"github.com/capbus/gocap/internal/util/notify"
)

// An instance that cannot report for a while loses a handler to the subscription of another release. When it adds
// the handler again, that arrives as it would at Start, and its rows must move back before the instance receives.

// ArrivesLate reports whether a handler of this instance has begun to arrive since AwaitFormerRows returned.
func (g *Group) ArrivesLate() bool { return g.hasWaited.Load() && g.hasArrivals() }

// finishLateArrivals runs until ctx ends. The receivers would notice such an arrival only at their next message.
func (g *Group) finishLateArrivals(ctx context.Context) {
	for {
		select {
		case <-g.scanned:
			if g.ArrivesLate() {
				g.AwaitFormerRows(ctx)
			}
		case <-ctx.Done():
			return
		}
	}
}

// noteScan is called after a round of a reassigner, which has read the definitions.
func (ro *Rollout) noteScan() {
	for _, g := range ro.groups {
		notify.Signal(g.scanned)
	}
}
