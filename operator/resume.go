package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// A replayed message succeeds again, and then matches its filter as before. So a replay is recorded until it has
// finished, and a repeat leaves out the messages that have changed since it first began.

const (
	unfinishedReplays = "unfinished-replay" // the kind in storage.Metadata
	// resumeWithin is how long after its start a replay can be resumed. A later one probably has another reason.
	resumeWithin = 24 * time.Hour
	// periodSlack is how far a period that is relative to the present may have moved beyond the time that has passed.
	periodSlack = time.Hour
)

// unfinishedReplay is a stored format.
type unfinishedReplay struct {
	ID string `json:"id"`
	// Filter is a digest of the action and of the conditions other than the period.
	Filter string    `json:"filter"`
	From   time.Time `json:"from,omitzero"`
	Before time.Time `json:"before,omitzero"`
	Begun  time.Time `json:"begun"` // by the database's clock
}

// isRepeatedBy reports whether next is the same command. A period such as "the last two hours" moves with the time.
func (u unfinishedReplay) isRepeatedBy(next unfinishedReplay) bool {
	follows := func(was, is time.Time) bool {
		return !is.Before(was) && is.Sub(was) <= next.Begun.Sub(u.Begun)+periodSlack
	}
	overlaps := u.Before.IsZero() || next.From.Before(u.Before)
	return u.Filter == next.Filter && overlaps && follows(u.From, next.From) && follows(u.Before, next.Before)
}

// resumable is matching for an action that may run succeeded messages again.
func (o *Operator) resumable(ctx context.Context, a Action, f Filter, b Bulk) (Result, error) {
	replaysMany := len(f.IDs) == 0 && f.MessageID == "" && (len(f.States) == 0 || slices.Contains(f.States, Succeeded))
	if !replaysMany || !f.UpdatedBefore.IsZero() || f.Validate() != nil {
		return o.matching(ctx, a, f, b)
	}
	table := metadata.Open[unfinishedReplay](o.store, unfinishedReplays)
	replay, resumed, err := o.findReplay(ctx, table, a, f, b)
	if err == nil && !resumed && !b.DryRun {
		err = table.Put(ctx, replay.ID, replay, resumeWithin)
	}
	if err != nil {
		return Result{}, fmt.Errorf("operator: %s: nothing was changed, because its start cannot be recorded: %w", a, err)
	}
	if resumed {
		f.UpdatedBefore = replay.Begun
	}
	r, err := o.matching(ctx, a, f, b)
	if resumed {
		r.Resumes = replay.Begun
	}
	hasEnded := !b.DryRun && (err == nil || errors.Is(err, ErrInvalid))
	if resumed {
		hasEnded = err == nil && o.hasNoneLeft(ctx, a, f, b, r)
	}
	if hasEnded {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
		defer cancel()
		_ = table.Delete(ctx, replay.ID) // otherwise the next one reports that it resumes, and deletes it
	}
	return r, err
}

// findReplay returns the unfinished replay that a call repeats, or else a new one.
func (o *Operator) findReplay(
	ctx context.Context, table metadata.Table[unfinishedReplay], a Action, f Filter, b Bulk,
) (replay unfinishedReplay, resumed bool, _ error) {
	replay = unfinishedReplay{ID: metadata.AuditID(time.Now()), From: f.AddedFrom, Before: f.AddedBefore, Begun: time.Now()}
	f.AddedFrom = time.Time{}
	f.AddedBefore = time.Time{}
	replay.Filter = storage.ID(ids.Derived(string(a), describe(f), b.ForGroup)).String()
	newest, err := o.store.List(ctx, Filter{Box: f.Box}, storage.Page{Limit: 1})
	if err != nil {
		return replay, false, err
	}
	if len(newest.Rows) > 0 {
		replay.Begun = timeOfReading(newest.Rows[0]).Add(clockTick).Truncate(time.Microsecond)
	}
	unfinished, err := table.All(ctx)
	if i := slices.IndexFunc(unfinished, func(u unfinishedReplay) bool { return u.isRepeatedBy(replay) }); i >= 0 {
		return unfinished[i], true, nil
	}
	if !b.DryRun {
		backoff.Sleep(ctx, 2*clockTick) // so that its changes come after Begun
	}
	return replay, false, err
}

// hasNoneLeft reports whether a resumed replay has finished, which one that has reached Bulk.Most may not have.
// No change follows a dry run that counts nothing, so that ends the replay too.
func (o *Operator) hasNoneLeft(ctx context.Context, a Action, f Filter, b Bulk, r Result) bool {
	if b.DryRun {
		return r.Done == 0 && b.After == ""
	}
	if b.Most == 0 || r.Done < b.Most {
		return true
	}
	left, err := o.matching(ctx, a, f, Bulk{DryRun: true, Most: 1, ForGroup: b.ForGroup, ConfirmOvertaken: b.ConfirmOvertaken})
	return err == nil && left.Done == 0
}
