package operator

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

const (
	// clockTick exceeds the steps of a database's clock, and the error of a storage that estimates it.
	clockTick = 5 * time.Millisecond
	// maxExcluded keeps the text of an extent short enough for a URL.
	maxExcluded = 100
)

// extent says which rows a bulk change may touch. Result.Through and Result.Next are its text.
type extent struct {
	seq int64 // of the last row
	// countedAt is when the dry run began, by the database's clock. It is zero for a change without one.
	countedAt time.Time
	// excluded has the seq of rows that the dry run has refused. They can come to allow the action without a
	// new Row.UpdatedAt, as when a failure callback returns, or a held row is given up.
	excluded []int64
}

// setExtent decides where a bulk change ends, and returns the seq after which it begins. Without Bulk.Through,
// it ends at the row that is the newest now. A replay would otherwise follow live traffic and run new messages twice.
func (c *change) setExtent(ctx context.Context, f Filter, b Bulk) (after int64, err error) {
	resumed, _ := parseExtent(b.After) // Bulk.validate has checked both
	c.extent, _ = parseExtent(b.Through)
	if b.Through != "" {
		if !b.DryRun && c.withdraws() && len(f.IDs) > 0 {
			c.extent = extent{seq: c.extent.seq}
		}
		return resumed.seq, nil
	}
	l, err := c.store.List(ctx, Filter{Box: f.Box}, storage.Page{Limit: 1})
	if err != nil || len(l.Rows) == 0 {
		return resumed.seq, err
	}
	c.extent = resumed
	c.extent.seq = l.Rows[0].Position.Seq
	if b.DryRun && b.After == "" {
		// A tick on either side separates the changes before this call from those after the count has begun.
		c.extent.countedAt = timeOfReading(l.Rows[0]).Add(clockTick).Truncate(time.Microsecond)
		backoff.Sleep(ctx, 2*clockTick)
	}
	return resumed.seq, nil
}

// timeOfReading returns when a row was listed, by the database's clock.
func timeOfReading(row *storage.Row) time.Time { return row.AddedAt.Add(row.Age) }

// exclude notes a row that a dry run refuses.
func (e *extent) exclude(row *storage.Row) {
	if len(e.excluded) < maxExcluded {
		e.excluded = append(e.excluded, row.Position.Seq)
	}
}

// hasChanged reports whether a row that allows the action is not as the dry run has found it.
func (e *extent) hasChanged(row *storage.Row) bool {
	return !e.countedAt.IsZero() && !row.UpdatedAt.Before(e.countedAt) || slices.Contains(e.excluded, row.Position.Seq)
}

// narrow makes the storage leave a row that changes between its listing and the statement.
func (e *extent) narrow(f Filter) Filter {
	if !e.countedAt.IsZero() && (f.UpdatedBefore.IsZero() || e.countedAt.Before(f.UpdatedBefore)) {
		f.UpdatedBefore = e.countedAt
	}
	return f
}

// upTo returns the text of a dry run's extent if it ended at seq, or "" if that is 0.
func (e *extent) upTo(seq int64) string {
	if seq == 0 {
		return ""
	}
	var parts []string
	for _, n := range append([]int64{seq, e.countedAt.UnixMicro()}, e.excluded...) {
		parts = append(parts, strconv.FormatInt(n, 36))
	}
	return strings.Join(parts, ".")
}

// parseExtent is the inverse of upTo.
func parseExtent(text string) (e extent, valid bool) {
	if text == "" {
		return e, true
	}
	var numbers []int64
	for part := range strings.SplitSeq(text, ".") {
		n, err := strconv.ParseInt(part, 36, 64)
		if err != nil || n <= 0 {
			return e, false
		}
		numbers = append(numbers, n)
	}
	if len(numbers) < 2 || len(numbers) > 2+maxExcluded {
		return e, false
	}
	return extent{seq: numbers[0], countedAt: time.UnixMicro(numbers[1]), excluded: numbers[2:]}, true
}
