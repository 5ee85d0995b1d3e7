package engine

import (
	"sync"
	"time"
)

// yieldDivisor is the ratio of a subscription's last trial to its wait for a quicker subscription.
const yieldDivisor = 16

// trial lets one row that has seen several crashes run at a time. The renewers of a bus share it,
// or a poison message in one table would fail healthy messages in the other. The zero value is
// ready and safe for concurrent use.
//
// The subscription whose last trial was shortest goes first, so that quick rows do not wait behind
// every long job. It may ask for its next trial only a moment after the last has ended, so a queue of
// waiters would miss it. Instead, a slower subscription leaves the trial free for a short time.
type trial struct {
	mu      sync.Mutex
	row     *Row
	key     queueKey  // of row
	changed time.Time // when the last trial began or ended
	expiry  *time.Timer
	waiting map[chan struct{}]bool

	took     map[queueKey]time.Duration // each subscription's last trial
	quickest time.Duration              // the least of took among those that ran or were refused in the last trial
}

// begin reports whether r may run, which keeps other rows from doing so until end, or for at most
// limit. If not, wake is signalled when the caller should ask again.
func (t *trial) begin(r *Row, limit time.Duration, wake chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.row == r {
		return true
	}
	key := queueKeyOf(r)
	took := t.took[key]
	if t.row != nil {
		if t.waiting[wake] = true; key != t.key {
			t.quickest = min(t.quickest, took)
		}
		return false
	}
	if free := time.Since(t.changed); took > t.quickest && free < took/yieldDivisor {
		time.AfterFunc(took/yieldDivisor-free, func() { signal(wake) })
		return false
	}
	t.row, t.key, t.changed, t.quickest, t.waiting = r, key, time.Now(), limit, map[chan struct{}]bool{}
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
	if t.took == nil {
		t.took = map[queueKey]time.Duration{}
	}
	took := time.Since(t.changed)
	t.took[t.key] = took
	t.row, t.changed, t.quickest = nil, time.Now(), min(t.quickest, took)
	t.expiry.Stop()
	for wake := range t.waiting {
		signal(wake)
	}
}

// ShareTrial makes r use the trial of other. It is called before Join.
func (r *Renewer) ShareTrial(other *Renewer) { r.trial = other.trial }
