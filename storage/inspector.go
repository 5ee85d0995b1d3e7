package storage

import (
	"context"
	"time"
)

// Inspector is optional on a Storage. It reports the backlog for health checks. It
// only reads, at the cost of a few index lookups per owner and queue, regardless of
// the number of rows.
type Inspector interface {
	// Waiting returns an entry for each group with unfinished rows of a version. The
	// outbox has one unnamed group. For rows with an ordering key, it may examine only the
	// first row of each key, and only about 100 keys per queue.
	Waiting(ctx context.Context, b Box, version string, limit int) ([]Waiting, error)

	// Versions returns the versions that have unfinished rows in a table, sorted by name.
	Versions(ctx context.Context, b Box, limit int) ([]VersionRows, error)
}

// Waiting describes the backlog of a group.
type Waiting struct {
	Group string
	// Overdue is how long the earliest due row has been due, even if it is in flight. It
	// is 0 if no row is due.
	Overdue time.Duration
	// Age is the time since that row was added. If no row is due, it is the age of the
	// next row to become due if that is a retry, and otherwise 0.
	Age time.Duration
	// Unmatched counts the rows that match no subscription yet, up to the given limit.
	Unmatched int
	// Held counts the examined keys whose first row is held. They count for neither Overdue
	// nor Age, and should not keep other keys from being examined.
	Held int
}

// VersionRows counts the unfinished rows of a version.
type VersionRows struct {
	Version string
	Rows    int  // capped at the given limit
	Living  bool // a live instance serves this table and version
}
