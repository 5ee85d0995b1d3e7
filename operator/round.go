package operator

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// maxRound is how many rows of a retry share one search for their later rows. It bounds the memory.
const maxRound = 100_000

// bulkRound is the part of a bulk change that is listed before any of it is changed. It has one page, unless
// later rows must be searched.
type bulkRound struct {
	pages []storage.Listing
	check *orderCheck
	keyed []*storage.Row // to be requeued in order
}

// round changes the next rows after a seq, and returns the seq after which more follow, or 0.
func (c *change) round(ctx context.Context, f Filter, b Bulk, after int64) (next int64, _ error) {
	reportAt := func(seq int64) {
		if b.DryRun {
			c.counted.position = seq
		}
		c.report()
	}
	reportAt(after)
	r, err := c.listRound(ctx, f, b, after)
	if err != nil {
		return 0, err
	}
	if err := r.check.forecast(ctx); err != nil {
		return 0, err
	}
	for i, page := range r.pages {
		if i > 0 && c.scanTime <= 0 { // an interactive count that stopped here would have to repeat the search
			reportAt(next)
		}
		if err := c.bulk(ctx, f, b, page, r); err != nil {
			return 0, err
		}
		next = page.Next
	}
	left, err := c.requeueInOrder(ctx, c.extent.narrow(f), r.check, r.keyed)
	for _, id := range left {
		c.leave(id, ErrChanged)
	}
	return next, err
}

// covers reports whether a bulk change concerns a row that matches its filter.
func (c *change) covers(row *storage.Row) bool {
	return c.extent.has(row) && (c.only == nil || c.only(row))
}

func (c *change) listRound(ctx context.Context, f Filter, b Bulk, after int64) (*bulkRound, error) {
	r := &bulkRound{check: c.newOrderCheck(f.Box, c.checkpoint)}
	most := maxRound
	if b.Most > 0 && b.Through == "" { // the rounds grow while they refuse rows
		most = min(most, max(b.Most-c.result.Done, c.result.Refused))
	}
	newest := c.extent.seq
	begun := time.Now()
	p := storage.Page{Limit: bulkPage, Oldest: true, After: after, Unfinished: c.action == ActionGiveUp}
	for listed := 0; ; {
		l, err := c.list(ctx, f, p)
		if err != nil {
			return nil, err
		}
		l.Rows = slices.DeleteFunc(l.Rows, func(row *storage.Row) bool { return !c.covers(row) })
		if l.Next >= newest {
			l.Next = 0
		}
		r.pages = append(r.pages, l)
		if c.needsIdleRows() {
			if err := c.recallWithdrawn(ctx, f.Box, l.Rows, b.DryRun); err != nil {
				return nil, err
			}
		}
		if c.checksOrder() {
			if err := r.check.add(ctx, l.Rows); err != nil {
				return nil, err
			}
		}
		listed += len(l.Rows)
		outOfTime := c.scanTime > 0 && time.Since(begun) > c.scanTime
		if l.Next == 0 || !r.check.needsSearch() || listed >= most || outOfTime {
			return r, nil
		}
		p.After = l.Next
	}
}
