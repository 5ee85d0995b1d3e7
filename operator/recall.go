package operator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// A due row belongs to its owner until that has polled it, which an instance does not do during a pause. So the operator
// takes such a row from its owner. Otherwise it could be repaired only after the later rows of its key had run.

// awaitsOwner reports whether a row was given up or erased while it was due, and its owner has not noticed yet.
func awaitsOwner(row *storage.Row) bool {
	return row.Final && !row.Position.DueAt.IsZero() && (givenUp(row) || row.Erased)
}

// retryIsDue reports whether an instance may start the next attempt of a row without another poll.
func retryIsDue(row *storage.Row) bool {
	return row.State() == Retrying && errors.Is(row.Refuses(storage.Requeue), ErrInWork)
}

// standingStill returns those of the rows that no instance is working on, or has in memory.
func (o *Operator) standingStill(ctx context.Context, box Box, rows []*storage.Row) ([]*storage.Row, error) {
	if len(rows) == 0 {
		return nil, nil
	}
	stopped, err := o.standstill(ctx, box)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(rows), func(row *storage.Row) bool { return !stopped.covers(row) }), nil
}

// recallWithdrawn ends the wait of the listed rows whose owner is paused or gone, and updates them.
// A dry run only updates them.
func (o *Operator) recallWithdrawn(ctx context.Context, box Box, rows []*storage.Row, dryRun bool) error {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row *storage.Row) bool { return !awaitsOwner(row) })
	rows, err := o.standingStill(ctx, box, rows)
	if err != nil || len(rows) == 0 {
		return err
	}
	f := Filter{Box: box, States: []State{Failed}}
	for _, row := range rows {
		f.IDs = append(f.IDs, row.ID)
		row.Owner = 0
		row.OwnerLiving = false
		row.Position.DueAt = time.Time{}
		row.DueIn = 0
	}
	if !dryRun {
		_, err = o.store.Change(ctx, storage.Recall, f)
	}
	return err
}

// recallRetry postpones the due retry of a listed inbox row that no instance is working on, and updates the row.
// A dry run only updates it.
func (o *Operator) recallRetry(ctx context.Context, row *storage.Row, dryRun bool) error {
	if !retryIsDue(row) {
		return nil
	}
	rows, err := o.standingStill(ctx, Received, []*storage.Row{row})
	if len(rows) > 0 && !dryRun {
		if _, err := o.store.Change(ctx, storage.Recall, Filter{Box: Received, IDs: []storage.ID{row.ID}, States: []State{Retrying}}); err != nil {
			return err
		}
		// If the pause has ended meanwhile, the owner may have started an attempt with the old body.
		rows, err = o.standingStill(ctx, Received, rows)
	}
	if len(rows) > 0 {
		row.DueIn = storage.RecallWait
	}
	return err
}

// needsIdleRows reports whether the action refuses a terminal row that is still due.
func (c *change) needsIdleRows() bool { return c.checksOrder() || c.action == ActionDelete }

// recallNamed ends the wait of the rows that a filter names by id, if their owner is paused or gone. It does nothing unless
// the change needs idle rows.
func (c *change) recallNamed(ctx context.Context, f Filter) error {
	if !c.needsIdleRows() {
		return nil
	}
	l, err := c.store.List(ctx, f, storage.Page{Limit: storage.MaxPage})
	if err != nil {
		return err
	}
	const dryRun = false
	return c.recallWithdrawn(ctx, f.Box, l.Rows, dryRun)
}
