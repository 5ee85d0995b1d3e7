package storage

import "context"

// Announcer is optional on a Storage. It tells other processes of outbox rows that are unowned or theirs,
// so that they need not wait for their next poll. An announcement may be lost. Both methods return an error
// that wraps errors.ErrUnsupported if a repeat would be useless.
type Announcer interface {
	// Announce reaches those who listen for the version. It is not part of any transaction.
	Announce(ctx context.Context, version string) error
	// Listen calls announced when it has begun to listen, and after each announcement. It returns when
	// ctx ends or its connection fails. announced does not block.
	Listen(ctx context.Context, version string, announced func()) error
}
