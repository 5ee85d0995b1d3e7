package operator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// clockTick exceeds the steps of a database's clock, and the error of a storage that estimates it.
const clockTick = 5 * time.Millisecond

// extent says which rows a bulk change may touch.
type extent struct {
	seq int64 // of the last row
	// countedAt is when the dry run began, by the database's clock. It is zero if later changes of a row do not matter.
	countedAt time.Time
	// confirmed has the rows of Bulk.Through, or is nil.
	confirmed  *countedRows
	reached    []bool // for each of those, whether the change has found it
	anyWaiting bool   // one of them has the verdict wasWaiting
}

// setExtent decides where a bulk change ends, and returns the seq after which it begins. Without Bulk.Through,
// it ends at the row that is the newest now. A replay would otherwise follow live traffic and run new messages twice.
func (c *change) setExtent(ctx context.Context, f Filter, b Bulk) (after int64, err error) {
	c.counted, _ = parseTally(b.After) // Bulk.validate has checked it, unless it is empty
	if b.Through != "" {
		return c.setConfirmedExtent(f, b)
	}
	l, err := c.store.List(ctx, Filter{Box: f.Box}, storage.Page{Limit: 1})
	if err != nil || len(l.Rows) == 0 {
		return c.counted.position, err
	}
	if b.DryRun && b.After == "" {
		// A tick on either side separates the changes before this call from those after the count has begun.
		c.counted.countedAt = timeOfReading(l.Rows[0]).Add(clockTick).Truncate(time.Microsecond)
		backoff.Sleep(ctx, 2*clockTick)
	}
	c.extent = extent{seq: l.Rows[0].Position.Seq, countedAt: c.counted.countedAt}
	return c.counted.position, nil
}

func (c *change) setConfirmedExtent(f Filter, b Bulk) (after int64, _ error) {
	through, _ := parseTally(b.Through) // Bulk.validate has checked it
	rows, valid := through.rows()
	if !valid {
		return 0, fmt.Errorf("%w: Bulk.Through is damaged; count the messages again", ErrInvalid)
	}
	c.counted.countedAt = through.countedAt
	c.extent = extent{
		seq: rows.last(), countedAt: through.countedAt, confirmed: rows,
		reached: make([]bool, len(rows.seqs)), anyWaiting: slices.Contains(rows.verdicts, wasWaiting),
	}
	if c.withdraws() && len(f.IDs) > 0 {
		c.extent.countedAt = time.Time{}
	}
	if len(rows.seqs) > 0 {
		after = rows.seqs[0] - 1
	}
	return max(after, c.counted.position), nil
}

// timeOfReading returns when a row was listed, by the database's clock.
func timeOfReading(row *storage.Row) time.Time { return row.AddedAt.Add(row.Age) }

// has reports whether the change may touch or report a row.
func (e *extent) has(row *storage.Row) bool {
	if e.confirmed == nil {
		return row.Position.Seq <= e.seq
	}
	_, found := e.confirmed.index(row.Position.Seq)
	return found
}

// was reports whether the confirmed dry run has given a row this verdict.
func (e *extent) was(row *storage.Row, v verdict) bool {
	if e.confirmed == nil {
		return false
	}
	i, found := e.confirmed.index(row.Position.Seq)
	return found && e.confirmed.verdicts[i] == v
}

// reach notes that the change accounts for a row that the extent has.
func (e *extent) reach(row *storage.Row) {
	if e.confirmed != nil {
		i, _ := e.confirmed.index(row.Position.Seq)
		e.reached[i] = true
	}
}

// ignoresAttempts reports whether the action is meant for a row as long as that waits, however often it is attempted.
func (c *change) ignoresAttempts(row *storage.Row) bool {
	return (c.withdraws() || c.action == ActionRunNow) && !row.Final && !row.Held()
}

// hasChanged reports whether a row has been updated since the dry run began, other than by attempts that do not matter.
func (c *change) hasChanged(row *storage.Row) bool {
	e := &c.extent
	stillWaits := c.ignoresAttempts(row) && (e.confirmed == nil || e.was(row, wasWaiting))
	return !e.countedAt.IsZero() && !row.UpdatedAt.Before(e.countedAt) && !stillWaits
}

// narrow makes the storage leave a row that changes between its listing and the statement. For rows that are attempted
// meanwhile, only the filter itself can do that.
func (e *extent) narrow(f Filter) Filter {
	if e.anyWaiting || e.countedAt.IsZero() {
		return f
	}
	if f.UpdatedBefore.IsZero() || e.countedAt.Before(f.UpdatedBefore) {
		f.UpdatedBefore = e.countedAt
	}
	return f
}
