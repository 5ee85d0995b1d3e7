package processor

import (
	"maps"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// refusals finds messages that the broker keeps refusing while it accepts others of their topic, as when
// one partition is unavailable. Those others count as progress for the topic's stage, and a postponed row is not overdue.
//
// So each topic has a second stage for the rows that were refused more than once. Under a rate limit or
// with a full queue, such rows keep getting through, and that stage does not stall.
type refusals struct {
	mu     sync.Mutex
	rows   map[storage.ID]refusal
	pruned time.Time
}

type refusal struct {
	repeated bool
	until    time.Time // without another attempt by then, the row is no longer ours
}

// add records a refusal, and reports whether the row was refused before.
func (r *refusals) add(id storage.ID, until time.Time) (repeated bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.pruned) > time.Minute {
		r.pruned = now
		maps.DeleteFunc(r.rows, func(_ storage.ID, last refusal) bool { return now.After(last.until) })
	}
	if r.rows == nil {
		r.rows = map[storage.ID]refusal{}
	}
	_, repeated = r.rows[id]
	if repeated || len(r.rows) < maxWatched { // a sample is enough
		r.rows[id] = refusal{repeated, until}
	}
	return repeated
}

// remove forgets sent rows, and reports whether one of them was refused more than once.
func (r *refusals) remove(sent []*engine.Row) (repeated bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, row := range sent {
		repeated = repeated || r.rows[row.ID].repeated
		delete(r.rows, row.ID)
	}
	return repeated
}

// refusedStage stalls after Options.StallTimeout.
func (d *Dispatcher) refusedStage(topic string) *engine.Stage {
	return d.renewer.Progress().ApplicationStage("sending the refused messages of topic "+topic, 0)
}

// noteRefused is called for a row that is sent again after wait.
func (d *Dispatcher) noteRefused(r *engine.Row, err error, wait time.Duration) {
	wait += d.cfg.SendTimeout // the next attempt can take that long to fail
	if d.refusals.add(r.ID, time.Now().Add(wait+untakenSlack)) {
		stage := d.refusedStage(r.Topic)
		stage.RetriesRows(storage.Filter{Box: storage.Outbox, Version: r.Version, Topic: r.Topic, States: []storage.State{storage.StateScheduled, storage.StateRetrying}})
		stage.Record(err, wait)
	}
}

// noteAccepted is called with the sent rows of one topic.
func (d *Dispatcher) noteAccepted(sent []*engine.Row) {
	if d.refusals.remove(sent) {
		d.refusedStage(sent[0].Topic).Record(nil, 0)
	}
}
