package engine

import (
	"context"
	"time"

	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/storage"
)

// A row may run in place of the earlier rows of its key. Those end with its success, and stay unchanged
// after its failure, except that the head has to wait for the retry.

// NewFollower returns a row for a record that has just been read behind the head of its key.
func NewFollower(lease *Lease, rec *storage.Record) *Row {
	return &Row{Record: rec, Lease: lease, queued: time.Now()}
}

// AdmitFollower is called for the follower that is about to run. If it was recovered from a crash, Begin then claims it.
func (e *Executor) AdmitFollower(r *Row) {
	if r.Takeovers > 0 {
		e.gate.bypass(r)
	}
}

// CommittedWith completes a row whose success was stored in its handler's transaction, and the earlier rows that it has
// replaced. Those do not count as handled.
func (e *Executor) CommittedWith(keep time.Duration, r *Row, replaced []*Row) {
	list := e.successes(keep, append(replaced, r))
	for i, earlier := range replaced {
		earlier.skipped = true
		list[i].outcome.Error = storage.ReplacedNote
	}
	e.succeeded(list)
}

// RecordInPlaceOf stores a Retry or Postpone of a row that has run in place of head. Only a head can make
// its key wait, so the wait is stored with it.
func (e *Executor) RecordInPlaceOf(head, r *Row, o storage.Outcome) {
	due := o
	due.After = 0
	e.gate.unclaim(r)
	e.recorder.add(completion{row: r, outcome: due, done: func(r *Row, _ storage.Outcome, stored bool) {
		e.report(r, o, stored)
		e.leave(r)
		switch {
		case !stored:
			e.LogUnrecorded(r)
			e.Release(head)
		case o.After <= 0:
			e.start(&Row{Record: head.Record, Lease: head.Lease, Fresh: head.Fresh})
		default:
			head.skipped = true
			why := lasterror.Plain.Encode("waits for the retry of message " + r.MessageID + ", which replaces it")
			e.Record(head, storage.Outcome{ID: head.ID, Kind: o.Kind, After: o.After, Error: why})
		}
	}})
}

// ReadHeads returns those of the listed rows that the lease owns or can take over.
func (lease *Lease) ReadHeads(ctx context.Context, rows []storage.Head) (map[storage.ID]*storage.Record, error) {
	var own, orphans []storage.ID
	for _, h := range rows {
		if h.Owner == lease.Number() {
			own = append(own, h.ID)
		} else {
			orphans = append(orphans, h.ID)
		}
	}
	var owned, taken []*storage.Record
	var err error
	if len(own) > 0 {
		owned, _, err = lease.Due(ctx, storage.Query{IDs: own})
	}
	if len(orphans) > 0 && err == nil {
		taken, err = lease.TakeOver(ctx, storage.Query{IDs: orphans})
	}
	byID := make(map[storage.ID]*storage.Record, len(rows))
	for _, rec := range append(owned, taken...) {
		byID[rec.ID] = rec
	}
	return byID, err
}
