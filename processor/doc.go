// Package processor relays the outbox and polls both tables. Applications need only
// [Trace]; package cap runs the rest, which is deprecated for direct use.
//
// The [Dispatcher] sends rows and records the outcomes, [NeedRetry] polls for due and
// unowned rows, [Order] polls for rows with a key, the [Waker] reacts to commits, and the
// [Collector] deletes expired rows.
package processor
