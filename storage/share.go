package storage

import "context"

// Sharer is optional on an inbox Member. It makes the inbox a queue for all instances:
// rows that one cannot start soon are left unowned, and any other acquires them with
// TakeOver. Without it, a row stays with the instance that received it.
//
// The Accept method of a Sharer honours Record.Shared.
type Sharer interface {
	// Share makes the member's unfinished rows unowned, and changes nothing else in them.
	// It skips other ids. The engine repeats a call that fails; once the repetition has
	// succeeded, the failed call must no longer be able to take effect.
	Share(ctx context.Context, ids ...ID) error

	// Backlog counts the waiting rows of a subscription. Its cost is bounded by q.Limit.
	Backlog(ctx context.Context, q BacklogQuery) (int, error)
}

// BacklogQuery selects the rows for Sharer.Backlog.
type BacklogQuery struct {
	Group, Subscriber string
	// Keyed counts the unfinished rows with an ordering key, regardless of their owner.
	// Otherwise the unowned, unfinished rows without a key are counted.
	Keyed bool
	Limit int // the count stops here; at least 1
}
