package operator

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/storage"
)

// A row that is given up or erased lets the later rows of its key start. So a change that takes several transactions
// withdraws the rows with a key newest first. Otherwise it would itself start rows that it has not reached yet.

func (c *change) withdraws() bool { return c.action == ActionGiveUp || c.action == ActionErase }

func bySeq(a, b *storage.Row) int { return cmp.Compare(a.Position.Seq, b.Position.Seq) }

// deferredRows stands for the rows with a key that a bulk change has passed over. They are listed again, so that any
// number of them needs no memory.
type deferredRows struct {
	first, last int64 // their seq
	changes     int   // how many of them are to be changed
}

// defers reports whether a row is left to withdrawDeferred, and notes that. why is the objection to it, or nil.
func (c *change) defers(b Bulk, row *storage.Row, why error) bool {
	if c.deferred == nil || b.DryRun || !c.withdraws() || !mayBlock(row) {
		return false
	}
	c.deferred.first = cmp.Or(c.deferred.first, row.Position.Seq)
	c.deferred.last = row.Position.Seq
	if why == nil {
		c.deferred.changes++
	}
	return true
}

// withdrawDeferred changes or refuses the deferred rows, newest first.
func (c *change) withdrawDeferred(ctx context.Context, f Filter, b Bulk) error {
	span := *c.deferred
	c.deferred = nil
	if span.last == 0 {
		return nil
	}
	p := storage.Page{Limit: bulkPage, After: span.last + 1, Unfinished: c.action == ActionGiveUp}
	for {
		l, err := c.list(ctx, f, p)
		if err != nil {
			return err
		}
		l.Rows = slices.DeleteFunc(l.Rows, func(row *storage.Row) bool {
			return row.Position.Seq < span.first || !mayBlock(row) || !c.covers(row)
		})
		if err := c.bulk(ctx, f, b, l, &bulkRound{check: c.newOrderCheck(f.Box, c.checkpoint)}); err != nil {
			return err
		}
		if l.Next <= span.first {
			return nil
		}
		p.After = l.Next
		c.report()
	}
}

// inOrderOfChange returns ids in the order in which they are changed.
func (c *change) inOrderOfChange(ctx context.Context, box Box, ids []storage.ID) ([]storage.ID, error) {
	if len(ids) <= storage.MaxPage || !c.withdraws() {
		return ids, nil
	}
	seqs := map[storage.ID]int64{}
	for part := range slices.Chunk(ids, storage.MaxPage) {
		l, err := c.store.List(ctx, Filter{Box: box, IDs: part}, storage.Page{Limit: storage.MaxPage})
		if err != nil {
			return nil, fmt.Errorf("order of the messages: %w", err)
		}
		for _, row := range l.Rows {
			seqs[row.ID] = row.Position.Seq
		}
	}
	return slices.SortedStableFunc(slices.Values(ids), func(a, b storage.ID) int { return cmp.Compare(seqs[b], seqs[a]) }), nil
}
