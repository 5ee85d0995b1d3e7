package engine

import (
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/util/notify"
)

// turnGap is how long a turn waits for its subscription's next row, which may need a permit first.
const turnGap = 250 * time.Millisecond

// trial lets one row that has seen several crashes run at a time. The renewers of a bus share it,
// or a poison message in one table would fail healthy messages in the other. The zero value is
// ready and safe for concurrent use.
//
// Subscriptions take turns in the order in which they ask. A turn is measured in time, not in rows,
// so that quick rows do not each wait for a long job.
type trial struct {
	mu      sync.Mutex
	row     *Row
	turns   []queueKey    // the first subscription has the turn
	limit   time.Duration // how long a row excludes others, and how long a turn may begin rows
	since   time.Time     // when the turn began
	expiry  *time.Timer   // ends row, or the turn if no row runs
	waiting []chan struct{}
}

// begin reports whether r may run, which keeps other rows from doing so until end, or for at most
// limit. If not, wake is signalled when the caller should ask again.
func (t *trial) begin(r *Row, limit time.Duration, wake chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.row == r {
		return true
	}
	if !t.ask(r, wake) {
		return false
	}
	t.row = r
	t.limit = limit
	t.expireAfter(limit)
	return true
}

// hasTurn reports whether begin would let r run now. It signals wake as begin does.
func (t *trial) hasTurn(r *Row, wake chan struct{}) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ask(r, wake)
}

// ask queues the row's subscription for a turn, and reports whether it has the turn while no row runs.
func (t *trial) ask(r *Row, wake chan struct{}) bool {
	key := queueKeyOf(r)
	if !slices.Contains(t.turns, key) {
		if t.turns = append(t.turns, key); len(t.turns) == 1 {
			t.since = time.Now()
			t.expireAfter(turnGap)
		}
	}
	if t.row != nil || t.turns[0] != key {
		if !slices.Contains(t.waiting, wake) {
			t.waiting = append(t.waiting, wake)
		}
		return false
	}
	return true
}

// end may be called for any row, and repeatedly.
func (t *trial) end(r *Row) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.row == r {
		t.advance()
	}
}

// advance ends the running row. It ends the turn if its time is used up, or if no row was running.
func (t *trial) advance() {
	if t.row == nil || time.Since(t.since) >= t.limit {
		t.turns = t.turns[1:]
		t.since = time.Now()
	}
	t.row = nil
	t.expireAfter(turnGap)
	for _, wake := range t.waiting {
		notify.Signal(wake)
	}
	t.waiting = nil
}

// expireAfter replaces the timer that calls advance. There is none while no subscription has the turn.
func (t *trial) expireAfter(wait time.Duration) {
	if t.expiry != nil {
		t.expiry.Stop()
	}
	t.expiry = nil
	if len(t.turns) == 0 {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(wait, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.expiry == timer { // otherwise it fired while it was being replaced
			t.advance()
		}
	})
	t.expiry = timer
}

// ShareTrial makes r use the trial of other. It is called before Join.
func (r *Renewer) ShareTrial(other *Renewer) { r.trial = other.trial }
