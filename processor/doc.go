// Package processor is the outbox engine: it relays the outbox, and polls both tables. Package cap
// builds and runs it, so applications need only [Trace].
//
// The [Dispatcher] sends rows and records the outcomes, [NeedRetry] polls for due and
// unowned rows, [Order] polls for rows with a key, the [Waker] reacts to commits, and the
// [Collector] deletes expired rows.
package processor
