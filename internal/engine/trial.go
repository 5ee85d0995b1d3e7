package engine

import (
	"sync"
	"time"
)

// trial lets one row that has seen several crashes run at a time. The renewers of a bus share it,
// or a poison message in one table would fail healthy messages in the other. The zero value is
// ready and safe for concurrent use.
type trial struct {
	mu      sync.Mutex
	row     *Row
	expiry  *time.Timer
	waiting map[chan struct{}]bool
}

// begin reports whether r may run, which keeps other rows from doing so until end, or for at most
// limit. If not, wake is signalled when the caller should ask again.
func (t *trial) begin(r *Row, limit time.Duration, wake chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.row != nil {
		t.waiting[wake] = true
		return t.row == r
	}
	t.row, t.waiting = r, map[chan struct{}]bool{}
	t.expiry = time.AfterFunc(limit, func() { t.end(r) })
	return true
}

// end may be called for any row, and repeatedly.
func (t *trial) end(r *Row) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.row != r {
		return
	}
	t.row = nil
	t.expiry.Stop()
	for wake := range t.waiting {
		signal(wake)
	}
}

// ShareTrial makes r use the trial of other. It is called before Join.
func (r *Renewer) ShareTrial(other *Renewer) { r.trial = other.trial }
