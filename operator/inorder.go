package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/metadata/reservation"
	"github.com/capbus/gocap/storage"
)

// A failed row is requeued in three steps. It is reserved, which blocks its key. Then the later rows of its key are read:
// those that are not due by then, or that are committed afterwards, cannot start before it. Last, it is requeued if
// there are no others, and otherwise restored.

// checksOrder reports whether the change looks for overtaken rows.
func (c *change) checksOrder() bool { return c.action == ActionRetry || c.action == ActionRequeue }

// keepsOrder reports whether a row must be reserved, because nobody has confirmed that it may be overtaken by now.
func (c *change) keepsOrder() bool {
	anyOrder := c.confirmsOvertaken && c.extent.confirmed == nil
	return c.checksOrder() && !anyOrder
}

// recoverReservations restores the rows of a retry whose process has died, because no running bus may do it.
// If that fails, as for a user who may only read, those rows are refused.
func (c *change) recoverReservations(ctx context.Context) {
	if c.checksOrder() {
		_, _ = reservation.Recover(ctx, c.store)
	}
}

// hasKey reports whether a row has a place in an order, or gets one with its retry.
func (k *orderCheck) hasKey(row *storage.Row) bool {
	return row.Key != "" || k.candidates[row.ID] != nil
}

// reserve reserves the candidates among some parts, and verifies them. The caller must close the batch, also after an error.
func (k *orderCheck) reserve(ctx context.Context, f Filter, parts [][]*storage.Row) (*reservation.Batch, error) {
	var all []*candidate
	reserved := make([][]storage.ReservedRow, len(parts))
	for i, rows := range parts {
		for _, row := range rows {
			if c := k.candidates[row.ID]; c != nil {
				all = append(all, c)
				reserved[i] = append(reserved[i], storage.ReservedRow{ID: c.ID, Key: c.key, ExpiresAt: c.ExpiresAt})
			}
		}
	}
	batch := reservation.New(k.store, k.box, reserved)
	if len(all) == 0 {
		return batch, nil
	}
	if err := batch.Reserve(ctx, f); err != nil {
		return batch, err
	}
	return batch, k.verify(ctx, all)
}

// requeueInOrder requeues those of the rows that match f and are not overtaken, oldest first. The check has made its forecast,
// and has refused none of them. It reports the overtaken rows, and returns the others that it has left.
func (c *change) requeueInOrder(ctx context.Context, f Filter, check *orderCheck, rows []*storage.Row) (left []storage.ID, _ error) {
	slices.SortFunc(rows, bySeq)
	parts := slices.Collect(slices.Chunk(rows, storage.MaxPage))
	batch, err := check.reserve(ctx, f, parts)
	defer batch.Close(ctx) //nolint:staticcheck // a failed reserve may have blocked some keys
	if err != nil {
		return nil, err
	}
	for i, part := range parts {
		if i > 0 {
			c.report()
		}
		var verified, waiting, others []storage.ID
		for _, row := range part {
			switch {
			case check.refusals[row.ID] != nil:
				c.leave(row.ID, check.refusals[row.ID])
			case check.candidates[row.ID] != nil:
				verified = append(verified, row.ID)
			case row.Refuses(storage.Requeue) != nil: // the check has passed over it
				left = append(left, row.ID)
			case row.Key != "" && !row.Final:
				waiting = append(waiting, row.ID)
			default:
				others = append(others, row.ID)
			}
		}
		stillWaiting := f
		stillWaiting.Unfinished = true // once it has failed or was given up, it may be overtaken
		stillWaiting.IDs = waiting
		f.IDs = others
		for _, some := range []Filter{stillWaiting, f} {
			if len(some.IDs) == 0 {
				continue
			}
			done, err := c.rows(ctx, some)
			if err != nil {
				return nil, err
			}
			left = append(left, without(some.IDs, done)...)
		}
		done, err := batch.End(ctx, i, verified)
		if err != nil {
			return nil, err
		}
		c.result.Done += len(done)
		c.checkpoint()
		if len(done) > 0 {
			c.cfg.Wake()
		}
		left = append(left, without(verified, done)...)
	}
	return left, nil
}

// requeueNamed requeues the rows that a filter names by id, unless they are overtaken. It reports the overtaken rows, and
// returns the others that it has left.
func (c *change) requeueNamed(ctx context.Context, f Filter) (left []storage.ID, _ error) {
	c.recoverReservations(ctx)
	l, err := c.store.List(ctx, f, storage.Page{Limit: storage.MaxPage})
	if err != nil {
		return nil, err
	}
	check, err := c.checkOrder(ctx, f.Box, l.Rows, c.checkpoint)
	if err != nil {
		return nil, err
	}
	var rows []*storage.Row
	for _, id := range f.IDs {
		i := slices.IndexFunc(l.Rows, func(row *storage.Row) bool { return row.ID == id })
		switch {
		case i < 0:
			left = append(left, id)
		case check.refusals[id] != nil:
			c.leave(id, check.refusals[id])
		default:
			rows = append(rows, l.Rows[i])
		}
	}
	unchanged, err := c.requeueInOrder(ctx, f, check, rows)
	left = append(left, unchanged...)
	return slices.DeleteFunc(slices.Clone(f.IDs), func(id storage.ID) bool { return !slices.Contains(left, id) }), err
}
