package operator

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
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
	// excluded has the seq of the first rows that the dry run has refused after a failure. They can come to allow the action
	// without a new Row.UpdatedAt, as when a failure callback returns, a held row is given up, or an overtaker fails.
	excluded []int64
	// digest stands for the rows that were counted once excluded was full. It is 0 if there are none.
	digest int64
	// recounted has their seq, in order, if a recount has found the same rows. It is not part of the text.
	recounted []int64
	attempted attemptedSet
	// fillsAttempted is set for the dry run that does, which takes a waiting row whenever it was attempted.
	fillsAttempted bool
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
		c.counted = extent{countedAt: c.extent.countedAt}
		if b.After != "" {
			c.counted = resumed
		}
		return resumed.seq, c.recount(ctx, f)
	}
	l, err := c.store.List(ctx, Filter{Box: f.Box}, storage.Page{Limit: 1})
	if err != nil || len(l.Rows) == 0 {
		return resumed.seq, err
	}
	c.counted = resumed
	if b.DryRun && b.After == "" {
		// A tick on either side separates the changes before this call from those after the count has begun.
		c.counted.countedAt = timeOfReading(l.Rows[0]).Add(clockTick).Truncate(time.Microsecond)
		backoff.Sleep(ctx, 2*clockTick)
	}
	c.extent = extent{seq: l.Rows[0].Position.Seq, countedAt: c.counted.countedAt, fillsAttempted: b.DryRun && c.withdraws()}
	return resumed.seq, nil
}

// recount repeats the part of the dry run for which the extent has only a digest.
func (c *change) recount(ctx context.Context, f Filter) error {
	e := &c.extent
	if e.digest == 0 {
		return nil
	}
	dry := change{
		Operator: c.Operator, action: c.action, result: &Result{}, checkpoint: c.checkpoint, anyOrder: c.anyOrder,
		extent: extent{seq: e.seq, countedAt: e.countedAt}, counted: extent{excluded: e.excluded},
	}
	if err := dry.pages(ctx, f, Bulk{DryRun: true}, e.excluded[maxExcluded-1]); err != nil {
		return fmt.Errorf("count again: %w", err)
	}
	if dry.counted.digest == e.digest {
		e.recounted = dry.counted.recounted
	}
	return nil
}

// timeOfReading returns when a row was listed, by the database's clock.
func timeOfReading(row *storage.Row) time.Time { return row.AddedAt.Add(row.Age) }

// exclude notes a row that is refused. Only a row that has had a failure can change without a new Row.UpdatedAt.
func (e *extent) exclude(row *storage.Row) {
	if row.Status == storage.Failed && len(e.excluded) < maxExcluded {
		e.excluded = append(e.excluded, row.Position.Seq)
	}
}

// include notes a row that a dry run counts. Waiting rows become due all the time, so a recount for an action on
// them would never agree. Such an action only does earlier what would happen anyway, or applies to no failed row.
func (e *extent) include(a Action, row *storage.Row) {
	if (a == ActionGiveUp || a == ActionErase) && isWaiting(row) {
		e.attempted.add(row.Position.Seq)
	}
	if len(e.excluded) < maxExcluded || a == ActionRunNow || a == ActionCancel {
		return
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d", e.digest, row.Position.Seq))
	e.digest = int64(binary.BigEndian.Uint64(sum[:])>>1) | 1
	e.recounted = append(e.recounted, row.Position.Seq)
}

func isWaiting(row *storage.Row) bool { return !row.Final && !row.Held() }

// hasChanged reports whether a row has been updated since the dry run began, other than by attempts that do not matter.
func (e *extent) hasChanged(row *storage.Row) bool {
	stillWaits := isWaiting(row) && (e.fillsAttempted || e.attempted.has(row.Position.Seq))
	return !e.countedAt.IsZero() && !row.UpdatedAt.Before(e.countedAt) && !stillWaits
}

// mayBeUncounted reports whether the dry run has refused a row, or may have.
func (e *extent) mayBeUncounted(row *storage.Row) bool {
	seq := row.Position.Seq
	if e.digest == 0 || seq <= e.excluded[maxExcluded-1] {
		return slices.Contains(e.excluded, seq)
	}
	_, counted := slices.BinarySearch(e.recounted, seq)
	return !counted
}

// narrow makes the storage leave a row that changes between its listing and the statement. For rows that are attempted
// meanwhile, only the filter itself can do that.
func (e *extent) narrow(f Filter) Filter {
	if len(e.attempted.seqs) > 0 {
		return f
	}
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
	numbers := append([]int64{seq, e.countedAt.UnixMicro()}, e.excluded...)
	if e.digest != 0 {
		numbers = append(numbers, e.digest)
	}
	var parts []string
	for _, n := range numbers {
		parts = append(parts, strconv.FormatInt(n, 36))
	}
	text := strings.Join(parts, ".")
	if len(e.attempted.seqs) > 0 {
		text += "~" + e.attempted.text()
	}
	return text
}

// parseExtent is the inverse of upTo.
func parseExtent(text string) (e extent, valid bool) {
	if text == "" {
		return e, true
	}
	text, attempted, hasAttempted := strings.Cut(text, "~")
	var numbers []int64
	for part := range strings.SplitSeq(text, ".") {
		n, err := strconv.ParseInt(part, 36, 64)
		if err != nil || n <= 0 {
			return e, false
		}
		numbers = append(numbers, n)
	}
	if len(numbers) < 2 || len(numbers) > 3+maxExcluded {
		return e, false
	}
	e = extent{seq: numbers[0], countedAt: time.UnixMicro(numbers[1]), excluded: numbers[2:]}
	if len(e.excluded) > maxExcluded {
		e.digest = e.excluded[maxExcluded]
		e.excluded = e.excluded[:maxExcluded]
	}
	if !hasAttempted {
		return e, true
	}
	e.attempted, valid = parseAttempted(attempted)
	return e, valid
}
