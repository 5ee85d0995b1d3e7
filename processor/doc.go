// Package processor relays the outbox, and polls both the outbox and the inbox. Package cap
// builds and runs it, so applications need only [Trace].
//
// The [Dispatcher] sends the rows of the outbox and records the outcomes, and the [Waker] gives it those that were
// just committed. In both tables, [NeedRetry] polls for due and unowned rows, and the [Collector] deletes expired ones.
//
// [Order] decides when a row with a key starts, also in the inbox. The inbox engine only stores such a message, and
// names its key. Order then reads the first unfinished row of that key, and gives it back to that engine for a worker.
package processor
