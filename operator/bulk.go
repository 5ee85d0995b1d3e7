package operator

import (
	"cmp"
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
	// is made, it leaves newer messages or sagas alone, and refuses with ErrChanged those that have changed since.
	// Further attempts do not keep a message from being given up or erased, and nor does any change of one in Filter.IDs.
	// Defaults to all that exist when the change begins.
	Through string
	// ConfirmReplay allows Replay to repeat work that has succeeded.
	ConfirmReplay bool
	// ConfirmOvertaken allows the retry of messages that are otherwise refused with ErrOvertaken.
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
	return o.matching(ctx, ActionRequeue, f, b)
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
	if err := dry.batches(ctx, f, b); err != nil {
		return r, fmt.Errorf("operator: %s: %w", a, err)
	}
	return r, nil
}

// batches changes the matching rows page by page, within the extent of the change.
func (c *change) batches(ctx context.Context, f Filter, b Bulk) error {
	c.anyOrder = b.ConfirmOvertaken
	c.progress = b.Progress
	c.recoverReservations(ctx)
	if err := c.readGone(ctx, f.Box); err != nil {
		return err
	}
	after, err := c.setExtent(ctx, f, b)
	if err != nil {
		return err
	}
	return c.pages(ctx, f, b, after)
}

// pages is batches for the rows after a seq, once the extent is set.
func (c *change) pages(ctx context.Context, f Filter, b Bulk, after int64) error {
	for {
		next, err := c.round(ctx, f, b, after)
		// A confirmed change goes on to report all that its count has refused.
		done := next == 0 || b.Through == "" && c.isFull(b, 0)
		if err == nil && done {
			if err = c.eraseAttemptsFirst(ctx, c.blockers); err == nil {
				err = c.parts(ctx, c.extent.narrow(f), c.blockers)
			}
		}
		switch {
		case err != nil:
			return fmt.Errorf("after %d messages: %w", c.result.Done, err)
		case done:
			return nil
		}
		after = next
	}
}

// isFull reports whether Bulk.Most is reached once some more rows are changed.
func (c *change) isFull(b Bulk, more int) bool {
	return b.Most > 0 && c.result.Done+len(c.blockers)+more >= b.Most
}

// validate refuses a filter that matches all there is: it is rather forgotten
// than meant.
func (b Bulk) validate(f Filter) error {
	_, validCursor := parseExtent(b.After)
	_, validThrough := parseExtent(b.Through)
	switch {
	case !validThrough:
		return fmt.Errorf("Bulk.Through is %.50q; it must be the Result.Through of a dry run", b.Through)
	case !validCursor, b.After != "" && !b.DryRun:
		return fmt.Errorf("Bulk.After is %.50q; it needs Bulk.DryRun, and must be the Result.Next of a dry run", b.After)
	case b.Most < 0:
		return fmt.Errorf("Bulk.Most is %d; it must not be negative, and 0 means no limit", b.Most)
	case describe(f) == f.Box.String():
		return errors.New("the filter matches every message; name at least the states")
	}
	return nil
}

// bulk changes a page of messages, each only if it still matches.
// It leaves those with a key to the end of a round that keeps their order.
func (c *change) bulk(ctx context.Context, f Filter, b Bulk, page storage.Listing, of *bulkRound) error {
	a, r := c.action.onRow(), c.result
	listed := make([]storage.ID, len(page.Rows))
	for i, row := range page.Rows {
		listed[i] = row.ID
	}
	expired, err := c.expiredReplays(ctx, f.Box, listed)
	if err != nil {
		return err
	}
	commands, err := c.refusedCommands(ctx, f.Box, listed)
	if err != nil {
		return err
	}
	var ids []storage.ID
	var lastCounted int64
	for _, row := range page.Rows {
		why := row.Refuses(a)
		full := c.isFull(b, len(ids)+len(of.keyed))
		switch {
		case full && b.Through == "":
		case errors.Is(why, ErrErased), errors.Is(why, ErrFinal): // no later call could change them either
		case why != nil:
			c.leave(row.ID, why)
			c.counted.exclude(row)
		case c.extent.hasChanged(row):
			c.leave(row.ID, ErrChanged)
		case slices.Contains(expired, row.ID):
			c.leave(row.ID, ErrExpired)
		case c.defined.isGone(row):
			c.leave(row.ID, ErrSubscriptionGone)
			c.counted.exclude(row)
		case a == storage.Requeue && givenUp(row) && len(f.IDs) == 0 && f.MessageID+f.Cause == "":
			c.leave(row.ID, ErrGivenUp)
		case commands[row.ID.String()] != "":
			c.leave(row.ID, ErrSagaCommand)
			c.counted.exclude(row)
		case of.check.refusals[row.ID] != nil:
			c.leave(row.ID, of.check.refusals[row.ID])
			c.counted.exclude(row)
			lastCounted = row.Position.Seq // so that the change reports it too
		case c.extent.mayBeUncounted(row):
			c.leave(row.ID, ErrChanged)
			c.counted.exclude(row)
		case full:
		case page.Next != 0 && !b.DryRun && c.unblocks(row):
			c.blockers = append(c.blockers, row.ID)
		case b.DryRun:
			r.count(a, row)
			c.counted.include(c.action, row)
			lastCounted = row.Position.Seq
		case c.keepsOrder() && of.check.hasKey(row):
			of.keyed = append(of.keyed, row)
		default:
			ids = append(ids, row.ID)
		}
	}
	if b.DryRun {
		r.Through = cmp.Or(c.counted.upTo(lastCounted), r.Through)
	}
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
	if err != nil {
		return err
	}
	for _, id := range ids {
		if !slices.Contains(done, id) {
			r.refuse(id.String(), ErrChanged)
		}
	}
	return nil
}
