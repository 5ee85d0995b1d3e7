// Package purge deletes expired rows in batches that fit the database's time limit.
package purge

import (
	"context"
	"time"
)

const (
	// slowFailure is the duration from which a failed batch may have met a time limit. Drivers have
	// no common error for that.
	slowFailure = 100 * time.Millisecond
	// shrinkBy is the ratio of a batch that has failed slowly to the next one.
	shrinkBy = 10
)

// All calls batch until it deletes fewer rows than its limit, and returns the number of deleted rows.
// A batch that fails slowly is repeated with a smaller limit, down to one row. Any other error ends the work.
func All(ctx context.Context, limit int, batch func(ctx context.Context, limit int) (deleted int, err error)) (total int, err error) {
	for ctx.Err() == nil {
		begun := time.Now()
		deleted, err := batch(ctx, limit)
		total += deleted
		mayBeTooLarge := err != nil && limit > 1 && time.Since(begun) >= slowFailure
		if mayBeTooLarge {
			limit = max(limit/shrinkBy, 1)
		} else if err != nil || deleted < limit {
			return total, err
		}
	}
	return total, ctx.Err()
}
