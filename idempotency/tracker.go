package idempotency

import (
	"context"
	"errors"
)

// Errors that callers can tell apart with errors.Is.
var (
	// ErrInProgress means that another Once holds the key. Retry later.
	ErrInProgress = errors.New("the key is in progress elsewhere")
	// ErrNoKey means that the key is empty.
	ErrNoKey = errors.New("the key is empty")
)

// Tracker records processed keys. Keys are non-empty strings of any length, compared as
// bytes. Retention depends on the implementation. It is safe for concurrent use.
//
// The trackers of this module keep the keys of each tenant apart, by the tenant of the context. A key that was
// processed without a tenant counts for all, and a context without a tenant sees the keys of all. Middleware
// does the same with any Tracker, by nesting calls of Once for different keys. A Tracker must forget its oldest keys first.
//
// Only Once is atomic: two callers of HasProcessed can both find a key unprocessed.
type Tracker interface {
	// HasProcessed reports whether the key was processed; false while it is in progress.
	HasProcessed(ctx context.Context, key string) (bool, error)

	// MarkAsProcessed records the key as processed. It is idempotent.
	MarkAsProcessed(ctx context.Context, key string) error

	// Once claims the key, runs fn, and records the key if fn returns nil. For a processed
	// key it returns nil without running fn. If fn fails or panics, the key is released and
	// fn's error is returned unchanged. After any other error, fn may have run.
	//
	// If the key is in progress, Once waits or returns ErrInProgress. A nested call for the
	// same key gets ErrInProgress. fn must use the given context, which may carry a
	// transaction and ends before the claim expires.
	Once(ctx context.Context, key string, fn func(ctx context.Context) error) error
}

// TxJoiner is an optional interface of a Tracker, with which Middleware lets messages share the
// inbox transaction.
type TxJoiner interface {
	// JoinsTx reports whether keys commit and roll back with the caller's transaction.
	JoinsTx() bool
}
