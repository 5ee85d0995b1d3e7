package storage

import "context"

// OutboxChecker is optional on a Storage. It keeps a bus ready while only its inbox is unavailable.
type OutboxChecker interface {
	// CheckOutbox is the part of Storage.Check on which publishing depends. It does not wait for a
	// lock on the inbox.
	CheckOutbox(ctx context.Context) error
}

// IndexAuditor is optional on a Storage that works without some of its indexes, but slowly.
type IndexAuditor interface {
	// MissingIndexes describes each such index that the last Storage.Check did not find. It does no I/O.
	MissingIndexes() []string
}
