// Package idempotency prevents duplicate effects that the inbox transaction cannot:
// effects in other systems, and events that are published again under a new id.
//
// A [Tracker] records processed keys. Use it through [Middleware] or [Tracker.Once].
//
//   - gormtracker commits the key with the handler's writes: exactly once.
//   - redistracker is at least once: a crash before the key is stored repeats the
//     effect.
//   - memtracker is for tests and single instances.
//
// The inbox already drops redeliveries of a message. A handler that uses both the inbox
// transaction and a tracker must use gormtracker in that transaction; see [Middleware].
package idempotency
