package engine

import (
	"sync/atomic"

	"github.com/capbus/gocap/storage"
)

// Totals counts outcomes for the throughput history.
type Totals struct{ succeeded, retried, failed atomic.Int64 }

// Count counts one outcome.
func (t *Totals) Count(kind storage.OutcomeKind) {
	switch kind {
	case storage.Succeed:
		t.succeeded.Add(1)
	case storage.Retry:
		t.retried.Add(1)
	case storage.Fail:
		t.failed.Add(1)
	}
}

// Take returns the counts since the previous call.
func (t *Totals) Take() (succeeded, retried, failed int64) {
	return t.succeeded.Swap(0), t.retried.Swap(0), t.failed.Swap(0)
}

// Totals returns the outcomes that were recorded under this renewer's leases.
func (r *Renewer) Totals() *Totals { return &r.totals }
