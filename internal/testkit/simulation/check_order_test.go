package simulation

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// unfinishedPredecessor returns the previous message of a key if e, which is starting, should
// have waited for it.
func (w *world) unfinishedPredecessor(ctx context.Context, e *entry) *delivery {
	for before := e.predecessor; before != nil; before = before.predecessor {
		if slices.ContainsFunc(e.call.entries, func(other *entry) bool { return other.delivery == before }) {
			return nil
		}
		row := w.rowOf(ctx, before)
		switch {
		case e.call.process.release.without == before.sub: // A subscription that the program lacks is no sibling.
		case row == nil:
			return before
		case row.Status == storage.Succeeded:
			return nil
		case row.Final: // An operator may have given it up before its turn.
		case w.mayReplace(e.delivery, before): // It ends with the success of e; see checkLatestWins.
		case e.sub == before.sub && e.sub.size > 1 && before.passedIn(e.call.process): // Their successes are stored together.
			return nil
		default:
			return before
		}
	}
	return nil
}

// passedIn reports whether the latest visit of d in a process has ended without an error.
func (d *delivery) passedIn(p *process) bool {
	for _, v := range slices.Backward(d.visits) {
		if v.process == p {
			return v.end != never && !v.failed
		}
	}
	return false
}

// isExemptFromOrder reports the exceptions of docs/ordering-reference.md: a message that an operator has requeued,
// and one that arrived while its subscription was missing.
func (w *world) isExemptFromOrder(d *delivery) bool {
	return len(d.requeues) > 0 || w.publications[d.msg.number].unmatched
}

func (w *world) checkOrder(d *delivery) {
	for _, e := range d.entries {
		if e.overtook != nil && !w.isExemptFromOrder(d) && !w.isExemptFromOrder(e.overtook) {
			w.violateFor(d, inversion, "message %v had not finished before %v", e.overtook.msg, e.call)
		}
	}
}

// checkBatchKeys verifies that the default order gives a batch handler without the inbox transaction one message of a key.
func (h *handler) checkBatchKeys(c *call) {
	if !h.sub.keepsOrder() || h.sub.ordered || h.sub.beginsTx {
		return
	}
	keys := map[string]bool{}
	for _, e := range c.entries {
		if keys[e.msg.key] {
			h.violateFor(e.delivery, repeatedEffect, "%v has another message of its key", c)
		}
		keys[e.msg.key] = e.msg.key != ""
	}
}
