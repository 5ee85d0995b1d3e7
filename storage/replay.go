package storage

import "context"

// Replayer is optional on an Operator. It lets a message be sent again for one group.
type Replayer interface {
	// Replay is Operator.Change with Requeue for the succeeded outbox rows in f.IDs, whatever f.Box
	// and f.States are. It atomically replaces their headers with the result of rewrite. If that
	// returns an error, no row changes.
	Replay(ctx context.Context, f Filter, rewrite HeaderRewrite) ([]ID, error)
}

// HeaderRewrite returns the new encoded headers of a row. It does not block or change its argument,
// and may be called more than once for a row.
type HeaderRewrite func(id ID, headers []byte) ([]byte, error)
