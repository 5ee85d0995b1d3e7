package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
)

// Bulk controls how messages that match a filter are changed.
type Bulk struct {
	// DryRun changes nothing, and reports what would be done. Defaults to false.
	DryRun bool
	// After continues a dry run on messages from the Result.Next of an interrupted one. Defaults to the start.
	After string
	// Most is how many are changed at most, oldest first. Defaults to all.
	Most int
	// Through is the Result.Through of the dry run that somebody has confirmed. However late or often the change
	// is made, it touches only the messages or sagas that were counted, and refuses with ErrChanged those that have changed since.
	// Further attempts do not keep a message from being given up, erased or run now. No change keeps one in Filter.IDs
	// from being given up or erased. Defaults to all that exist when the change begins.
	Through string
	// ConfirmReplay allows Replay to repeat work that has succeeded.
	ConfirmReplay bool
	// ConfirmOvertaken allows the retry of messages that are otherwise refused with ErrOvertaken. With Through, it allows
	// only those that the dry run has found overtaken, and the others are still checked. See Result.Overridden.
	ConfirmOvertaken bool
	// ForGroup restricts a Replay of published messages to one group, named with its prefix and
	// without a version. Other groups drop them, except in other
	// frameworks. Defaults to every group.
	ForGroup string
	// Progress, if set, receives the result so far before each batch.
	Progress Progress
}

// Progress observes a bulk change. To stop the change, cancel its context.
type Progress interface{ Report(soFar Result) }

// ProgressFunc is a Progress.
type ProgressFunc func(soFar Result)

// Report calls f.
func (f ProgressFunc) Report(soFar Result) { f(soFar) }

// RequeueMatching is like Requeue, for the messages that match f. They are changed
// in batches, the oldest first; each only if it still matches then. Messages that are
// added after the call has begun are left alone.
//
// A filter without States also matches groups in which the message succeeded, and
// their handlers run again. To repair failures, use RetryMatching.
func (o *Operator) RequeueMatching(ctx context.Context, f Filter, b Bulk) (Result, error) {
	return o.resumable(ctx, ActionRequeue, f, b)
}

// CancelMatching is like Cancel, for the messages that match f, as RequeueMatching.
func (o *Operator) CancelMatching(ctx context.Context, f Filter, b Bulk) (Result, error) {
	return o.matching(ctx, ActionCancel, f, b)
}

// DeleteMatching is like Delete, for the messages that match f, as RequeueMatching.
func (o *Operator) DeleteMatching(ctx context.Context, f Filter, b Bulk) (Result, error) {
	return o.matching(ctx, ActionDelete, f, b)
}

// bulkPage is how many messages are changed by one statement.
const bulkPage = 500

func (o *Operator) matching(ctx context.Context, a Action, f Filter, b Bulk) (r Result, err error) {
	if err := errors.Join(f.Validate(), b.validate(f)); err != nil {
		return r, fmt.Errorf("operator: %s: %w: %w", a, ErrInvalid, err)
	}
	if err := o.checkForGroup(a, f, b.ForGroup); err != nil {
		return r, fmt.Errorf("operator: %s: %w", a, err)
	}
	if err := o.resolveTenant(ctx, &f); err != nil {
		return r, fmt.Errorf("operator: %s: %w", a, err)
	}
	if !b.DryRun {
		return o.apply(ctx, a, f, b.ForGroup, func(c *change) error { return c.batches(ctx, f, b) })
	}
	dry := change{Operator: o, action: a, result: &r, checkpoint: func() {}}
	err = dry.batches(ctx, f, b)
	r.Through = dry.counted.text()
	if err != nil {
		return r, fmt.Errorf("operator: %s: %w", a, err)
	}
	return r, nil
}

// prepare sets up a bulk change, and returns the seq after which it begins.
func (c *change) prepare(ctx context.Context, f Filter, b Bulk) (after int64, _ error) {
	c.confirmsOvertaken = b.ConfirmOvertaken
	c.progress = b.Progress
	if err := c.readGone(ctx, f.Box); err != nil {
		return 0, err
	}
	return c.setExtent(ctx, f, b)
}

// batches changes the matching rows page by page, within the extent of the change.
func (c *change) batches(ctx context.Context, f Filter, b Bulk) error {
	c.recoverReservations(ctx)
	after, err := c.prepare(ctx, f, b)
	if err != nil {
		return err
	}
	c.deferred = new(deferredRows)
	for {
		next, err := c.round(ctx, f, b, after)
		// A confirmed change goes on to report all that its count has refused.
		done := next == 0 || b.Through == "" && c.isFull(b, 0)
		if err == nil && done {
			err = c.withdrawDeferred(ctx, f, b)
		}
		switch {
		case err != nil:
			return fmt.Errorf("after %d messages: %w", c.result.Done, err)
		case done && b.DryRun:
			return nil
		case done:
			c.findDeparted(ctx, f.Box)
			return nil
		}
		after = next
	}
}

// isFull reports whether Bulk.Most is reached once some more rows are changed.
func (c *change) isFull(b Bulk, more int) bool {
	if c.deferred != nil {
		more += c.deferred.changes
	}
	return b.Most > 0 && c.result.Done+more >= b.Most
}

// validate refuses a filter that matches all there is: it is rather forgotten
// than meant.
func (b Bulk) validate(f Filter) error {
	resumed, validCursor := parseTally(b.After)
	_, validThrough := parseTally(b.Through)
	switch {
	case b.Through != "" && !validThrough:
		return fmt.Errorf("Bulk.Through is %.50q; it must be the Result.Through of a dry run", b.Through)
	case b.After != "" && (!validCursor || resumed.position == 0 || !b.DryRun):
		return fmt.Errorf("Bulk.After is %.50q; it needs Bulk.DryRun, and must be the Result.Next of a dry run", b.After)
	case b.Most < 0:
		return fmt.Errorf("Bulk.Most is %d; it must not be negative, and 0 means no limit", b.Most)
	case describe(f) == f.Box.String():
		return errors.New("the filter matches every message; name at least the states")
	}
	return nil
}

// objections returns why the change leaves some rows of a page alone.
func (c *change) objections(ctx context.Context, f Filter, rows []*storage.Row, check *orderCheck) (map[storage.ID]error, error) {
	listed := make([]storage.ID, len(rows))
	for i, row := range rows {
		listed[i] = row.ID
	}
	expired, err := c.expiredReplays(ctx, f.Box, listed)
	if err != nil {
		return nil, err
	}
	commands, err := c.refusedCommands(ctx, f.Box, listed)
	if err != nil {
		return nil, err
	}
	a := c.action.onRow()
	why := map[storage.ID]error{}
	for _, row := range rows {
		switch refusal := row.Refuses(a); {
		case refusal != nil:
			why[row.ID] = refusal
		case c.hasChanged(row):
			why[row.ID] = ErrChanged
		case slices.Contains(expired, row.ID):
			why[row.ID] = ErrExpired
		case c.defined.isGone(row):
			why[row.ID] = ErrSubscriptionGone
		case a == storage.Requeue && givenUp(row) && len(f.IDs) == 0 && f.MessageID+f.Cause == "":
			why[row.ID] = ErrGivenUp
		case commands[row.ID.String()] != "":
			why[row.ID] = ErrSagaCommand
		case check.refusals[row.ID] != nil:
			why[row.ID] = check.refusals[row.ID]
		case c.extent.was(row, wasRefused), c.extent.was(row, wasOvertaken) && !c.confirmsOvertaken:
			why[row.ID] = ErrChanged
		}
	}
	return why, nil
}

// bulk changes a page of messages, each only if it still matches.
// It leaves those with a key to the end of a round that keeps their order.
func (c *change) bulk(ctx context.Context, f Filter, b Bulk, page storage.Listing, of *bulkRound) error {
	objections, err := c.objections(ctx, f, page.Rows, of.check)
	if err != nil {
		return err
	}
	var ids []storage.ID
	var reported countedRows
	c.overridden = map[storage.ID]error{}
	for _, row := range page.Rows {
		why := objections[row.ID]
		full := c.isFull(b, len(ids)+len(of.keyed))
		neverApplies := errors.Is(why, ErrErased) || errors.Is(why, ErrFinal)
		if neverApplies || full && b.Through == "" {
			continue
		}
		if !full && c.defers(b, row, why) {
			continue
		}
		c.extent.reach(row)
		switch {
		case why != nil && !c.overrides(row, why):
			c.leave(row.ID, why)
		case full:
			continue
		case b.DryRun:
			c.count(row, why)
		case why != nil:
			c.overridden[row.ID] = why
			ids = append(ids, row.ID)
		case c.keepsOrder() && of.check.hasKey(row):
			of.keyed = append(of.keyed, row)
		default:
			ids = append(ids, row.ID)
		}
		if b.DryRun && !c.needsNothing(why) {
			reported.add(row.Position.Seq, c.verdictOn(row, why))
		}
	}
	c.counted.addPage(reported)
	return c.changeListed(ctx, f, ids)
}

// overrides reports whether the caller has confirmed the retry of a row despite an objection.
func (c *change) overrides(row *storage.Row, why error) bool {
	wasShown := c.extent.confirmed == nil || c.extent.was(row, wasOvertaken)
	return c.confirmsOvertaken && errors.Is(why, ErrOvertaken) && wasShown
}

func (c *change) verdictOn(row *storage.Row, why error) verdict {
	switch {
	case errors.Is(why, ErrOvertaken):
		return wasOvertaken
	case why != nil:
		return wasRefused
	case c.ignoresAttempts(row):
		return wasWaiting
	}
	return wasCounted
}

// count adds a row that a dry run would change. overtaken is the objection that is overridden, or nil.
func (c *change) count(row *storage.Row, overtaken error) {
	r := c.result
	r.Done++
	if len(r.Sample) < maxSample {
		r.Sample = append(r.Sample, row.ID.String())
	}
	if c.action.onRow() == storage.Requeue && row.State() == Succeeded {
		r.Replayed++
	}
	if overtaken == nil {
		return
	}
	r.override(row.ID.String(), overtaken)
	if r.Overridden == len(r.Overrides) {
		c.lastOverride = row.Position.Seq
	}
}

// changeListed changes rows of a page at once, each only if it still matches.
func (c *change) changeListed(ctx context.Context, f Filter, ids []storage.ID) error {
	if len(ids) == 0 {
		return nil
	}
	if err := c.eraseAttemptsFirst(ctx, ids); err != nil {
		return err
	}
	f = c.extent.narrow(f)
	f.IDs = ids
	if c.action == ActionRunNow { // some may have become due meanwhile
		return c.part(ctx, f)
	}
	done, err := c.rows(ctx, f)
	for _, id := range done {
		if why := c.overridden[id]; why != nil {
			c.result.override(id.String(), why)
		}
	}
	if err != nil {
		return err
	}
	for _, id := range without(ids, done) {
		c.result.refuse(id.String(), ErrChanged)
	}
	return nil
}
